import { isMainThread } from "node:worker_threads"
import { runningUserCode, type UserCode, currentScope } from "@lockstep/actor"
import { type UsageLimits, UsageMeter } from "./usage-meter.ts"
import { WatchdogThread } from "./watchdog-thread.ts"

export const CPU_MS_MAX = 5000

/** The limits of the watchdog, and its reaction to code that exceeds them. */
export interface WatchdogSettings {
  /**
   * The CPU time that a call, a message handler, a step of a workflow or an effect may take without yielding, in
   * milliseconds. 0 turns off the watchdog, including its limit of memory. Default: 5,000.
   */
  readonly cpuMsMax?: number
  /**
   * If true, the watchdog ends the process with SIGKILL, so that its supervisor restarts it and the group can skip the
   * call. Default: false, which only emits a `stuck` event and leaves the process blocked.
   */
  readonly endsProcess?: boolean
}

/** User code that has exceeded a limit. */
export interface Overrun {
  readonly cause: "time" | "memory"
  readonly stack: string
  /** Undefined if the engine was running, between two parts of an execution. */
  readonly code: UserCode | undefined
}

/** One partition of one replica, as the watchdog sees it. Its limits are those of the code that it is running now. */
export interface Watched extends UsageLimits {
  readonly endsProcess: boolean
  /** Whether the running code is work that one of the partition's executions has left behind. */
  readonly hasLeftWork: boolean
  hosts(type: string): boolean
  /** Stores which entries no incarnation has finished, until the partition's next step ends. */
  saveProof(): void
  /** Stores the stuck call for the next incarnation. Only the partition that has run it is the `"culprit"`. */
  record(overrun: Overrun, role: "culprit" | "bystander"): void
  report(overrun: Overrun): void
}

/** A supervisor may end a blocked process before the limit is reached, so the proofs are stored after about 1 s. */
const CHECKS_BEFORE_PROOF = 40
const STACK_FRAMES_MAX = 20
const STACK_LENGTH_MAX = 4000
/** A loop of promises often has no frame on the stack, so the watchdog looks again up to this many times. */
const STACK_TRIES_MAX = 20

/** One piece of work that has blocked the main thread for several checks. */
interface Stall {
  readonly mark: string
  readonly meter: UsageMeter
  checks: number
  stackTries: number
  isReported: boolean
}

/** Finds user code that takes too much time or memory, in all partitions of the process. */
class Watchdog {
  readonly #partitions = new Set<Watched>()
  #thread: WatchdogThread | undefined
  /** The partition whose state machine is in an execution. */
  #executing: Watched | undefined
  /** The partition that has last run a call. */
  #calling: Watched | undefined
  #stall: Stall | undefined

  /** The inspector can interrupt only the main thread, so a replica in a worker thread is not watched. */
  add(partition: Watched): void {
    if (!isMainThread) return
    this.#partitions.add(partition)
    this.#thread ??= this.#startThread()
  }

  #startThread(): WatchdogThread {
    return new WatchdogThread(
      (mark) => this.#check(mark),
      (cause) => process.emitWarning(`Lockstep's watchdog is not running: ${String(cause)}`),
    )
  }

  /** Sends SIGINT to the process. Call it from a report, and call `resume` after the signal. */
  interrupt(): void {
    this.#thread?.interrupt()
  }

  resume(): void {
    this.#stall = undefined
    this.#thread = this.#startThread()
  }

  remove(partition: Watched): void {
    this.#partitions.delete(partition)
    if (this.#executing === partition) this.endExecutions()
    if (this.#calling === partition) this.#calling = undefined
  }

  beginExecution(partition: Watched): void {
    this.#executing = partition
    this.#thread?.beginExecution()
  }

  endExecutions(): void {
    this.#calling = this.#executing ?? this.#calling
    this.#executing = undefined
    this.#thread?.endExecutions()
  }

  beginCall(partition: Watched): void {
    this.#calling = partition
  }

  /** Runs in the middle of other code, and must therefore change nothing that this code uses. */
  #check(mark: string): void {
    const code = runningUserCode()
    const culprit =
      this.#executing ??
      [...this.#partitions].find(({ hasLeftWork }) => hasLeftWork) ??
      (code === undefined ? this.#hostOfUnnamedWork() : this.#hostOf(code.type))
    if (culprit === undefined) return
    if (this.#stall?.mark !== mark)
      this.#stall = { mark, meter: new UsageMeter(culprit), checks: 0, stackTries: 0, isReported: false }
    const stall = this.#stall
    if (stall.isReported) return
    if (++stall.checks === CHECKS_BEFORE_PROOF) this.#saveProofs()
    const cause = stall.meter.check()
    if (cause === undefined) return
    const stack = interruptedStack()
    if (stack === "" && cause === "time" && ++stall.stackTries < STACK_TRIES_MAX) return
    stall.isReported = true
    this.#react(culprit, { cause, stack, code })
  }

  /** Work that one of many calls has left behind has a scope, but no name. */
  #hostOfUnnamedWork(): Watched | undefined {
    const scope = currentScope()
    return scope === undefined || scope.coversEngine?.() === true ? undefined : this.#calling
  }

  #hostOf(type: string): Watched | undefined {
    if (this.#calling?.hosts(type) === true) return this.#calling
    return [...this.#partitions].find((partition) => partition.hosts(type))
  }

  #saveProofs(): void {
    for (const partition of this.#partitions) attempt(() => partition.saveProof())
  }

  #react(culprit: Watched, overrun: Overrun): void {
    this.#saveProofs()
    for (const partition of this.#partitions)
      attempt(() => partition.record(overrun, partition === culprit ? "culprit" : "bystander"))
    attempt(() => culprit.report(overrun))
    if (culprit.endsProcess) this.#thread?.endProcess()
  }
}

export const watchdog: Watchdog = new Watchdog()

/** A disk that fails, or a listener that throws, must not keep the process from ending. */
function attempt(step: () => void): void {
  try {
    step()
  } catch (cause) {
    console.error(`Lockstep's watchdog could not record or report a stuck call: ${String(cause)}`)
  }
}

/** Returns the frames between the inspector's expression and the framework's entry into user code. */
function interruptedStack(): string {
  const { stackTraceLimit } = Error
  Error.stackTraceLimit = STACK_FRAMES_MAX + 10
  const all = String(new Error().stack).split("\n")
  Error.stackTraceLimit = stackTraceLimit
  const frames = all.slice(all.findIndex((frame) => /^\s+at <anonymous>:1:\d+$/.test(frame)) + 1)
  const entry = frames.findIndex((frame) => /^\s+at (callMethod|runUserCode) /.test(frame))
  return frames
    .slice(0, entry > 0 ? entry : STACK_FRAMES_MAX)
    .join("\n")
    .slice(0, STACK_LENGTH_MAX)
}
