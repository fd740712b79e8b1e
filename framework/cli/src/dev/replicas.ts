import { setTimeout as sleep } from "node:timers/promises"
import { errorMessageOf } from "@lockstep/operator/text"
import { printStderr } from "../subcommand.ts"
import { EventPrinter } from "./event-printer.ts"
import type { DevStateFolder } from "./folder.ts"
import { DevReplicaProcess } from "./replica-process.ts"

const START_MS_MAX = 60_000
const STOP_MS_MAX = 10_000
/**
 * How long to wait for the replicas to stop when `lockstep dev` exits, before killing them. The wait is
 * short, because nothing depends on a clean stop, and Ctrl-C has already stopped the NATS server.
 */
const SHUTDOWN_MS_MAX = 1000
/** How long a reload waits under a debugger before it says why. */
const PAUSE_NOTICE_MS = 3000

/** A group, as the replica program describes it in its `started` line. */
export interface DevGroup {
  readonly group: string
  readonly mode: string
  readonly classes: ReadonlyArray<string>
}

/** A compiled actors module in the state folder, and the environment in which it runs. */
export interface DevProgram {
  readonly module: string
  readonly env: NodeJS.ProcessEnv
  /** True for a run that only takes a checkpoint. A debugger is not offered that code. */
  readonly isBrief?: boolean
}

export interface DebuggerSettings {
  readonly port: number
  /** Whether each start waits for a debugger to attach. */
  readonly waits: boolean
}

interface ReplicasOptions {
  readonly servers: string
  readonly folder: DevStateFolder
  readonly count: number
  /** Variables for the replica program, in addition to those of the classes. */
  readonly env: NodeJS.ProcessEnv
  readonly debug: DebuggerSettings | undefined
  readonly signal: AbortSignal
}

/**
 * Starts and stops the replicas of `lockstep dev`. Each has its own process. Under a debugger they share one, so
 * that a breakpoint pauses all of them, and none is left to take over.
 */
export class DevReplicas implements AsyncDisposable {
  readonly names: ReadonlyArray<string>
  readonly servers: string
  /** The groups of the code that last started successfully. */
  groups: ReadonlyArray<DevGroup> = []
  #announced: ReadonlyArray<DevGroup> = []
  readonly #options: ReplicasOptions
  readonly #printer: EventPrinter
  #processes: ReadonlyArray<DevReplicaProcess> = []

  constructor(options: ReplicasOptions) {
    this.names = Array.from({ length: options.count }, (_, i) => `r${i}`)
    this.servers = options.servers
    this.#options = options
    this.#printer = new EventPrinter(options.servers)
  }

  /**
   * Restarts all replicas with `program`. All stop before any starts, so old and new code never run at the
   * same time.
   */
  async run(program: DevProgram): Promise<void> {
    const { debug, signal } = this.#options
    await this.stop()
    signal.throwIfAborted()
    const shares = debug === undefined ? this.names.map((name) => [name]) : [this.names]
    this.#processes = shares.map((replicas) => this.#spawn(replicas, program))
    const ready = Promise.all(this.#processes.map((one) => one.ready))
    if (!(await settlesWithin(debug === undefined ? START_MS_MAX : Infinity, ready, signal)))
      throw new Error(`the replicas did not become ready within ${START_MS_MAX / 1000} s`)
    this.groups = this.#announced
  }

  /** Restarts replicas that have exited or were killed. */
  restartExited(program: DevProgram): void {
    this.#processes = this.#processes.map((one) => {
      if (one.isRunning) return one
      printStderr(`Replica ${one.replicas.join(", ")} exited. Restarting it.`)
      const started = this.#spawn(one.replicas, program)
      started.ready.catch((cause: unknown) => {
        if (this.#processes.includes(started)) printStderr(errorMessageOf(cause))
      })
      return started
    })
  }

  /** Stops the replicas. Kills those that take too long, unless a debugger may have paused them. */
  async stop(): Promise<void> {
    const { debug, signal } = this.#options
    const all = this.#processes
    const stopped = Promise.all(all.map((one) => one.stop()))
    if (debug === undefined) await settlesWithin(STOP_MS_MAX, stopped, signal)
    else if (!(await settlesWithin(PAUSE_NOTICE_MS, stopped, signal))) {
      printStderr("The reload waits for the replicas. If the debugger has paused them, let them continue.")
      await settlesWithin(Infinity, stopped, signal)
    }
    this.#processes = []
    await Promise.all(all.map((one) => one.kill()))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    const all = this.#processes
    this.#processes = []
    await settlesWithin(SHUTDOWN_MS_MAX, Promise.all(all.map((one) => one.stop())))
    await Promise.all(all.map((one) => one.kill()))
  }

  #spawn(replicas: ReadonlyArray<string>, program: DevProgram): DevReplicaProcess {
    const { servers, folder, debug } = this.#options
    const env = {
      // The default, "checked", runs each command twice, and so would hit each breakpoint twice.
      ...(debug && { LOCKSTEP_DETERMINISM: "guarded" }),
      ...program.env,
      ...this.#options.env,
      LOCKSTEP_SERVERS: servers,
      LOCKSTEP_MODULE: folder.path(program.module),
      LOCKSTEP_DATA_DIR: folder.root,
      LOCKSTEP_CREATE_REPLICAS: this.names.join(),
      LOCKSTEP_DRAIN_MS: "2000",
      LOCKSTEP_ACCEPT: ["unverified-callers", program.env["LOCKSTEP_ACCEPT"] ?? []].flat().join(),
    }
    const isDebugged = debug !== undefined && program.isBrief !== true
    return new DevReplicaProcess({
      replicas,
      env,
      nodeFlags: isDebugged ? [`--inspect${debug.waits ? "-brk" : ""}=127.0.0.1:${debug.port}`] : [],
      onEvent: (replica, line) => {
        if (line.event === "started") this.#announced = line["groups"] as ReadonlyArray<DevGroup> // our own format
        this.#printer.take(replica, line)
      },
    })
  }
}

/** Waits for `work`. Returns false after `timeoutMs`, and throws if `work` fails or `signal` is aborted. */
async function settlesWithin(
  timeoutMs: number,
  work: Promise<unknown>,
  signal?: AbortSignal,
): Promise<boolean> {
  const settled = new AbortController()
  const late = sleep(Math.min(timeoutMs, 2 ** 31 - 1), false, {
    signal: AbortSignal.any([settled.signal, ...(signal === undefined ? [] : [signal])]),
  })
  return Promise.race([work.then(() => true), late]).finally(() => settled.abort())
}
