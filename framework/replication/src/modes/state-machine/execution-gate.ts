import {
  type ActorCall,
  Quarantine,
  type QuarantinedMethod,
  SKIPPED_DETAIL,
  type CallGate,
} from "@lockstep/actor"
import { copyString, invariant } from "@lockstep/core"
import { type Codec, list, optionalVarint, struct, text, varint } from "@lockstep/core/codec"
import {
  compareExecutions,
  type Execution,
  type ExecutionWatch,
  includesExecution,
  isSameExecution,
  type RunningExecution,
} from "../../protocol/stuck.ts"
import { isRequest, QuarantineTally } from "./quarantine-tally.ts"
import { executionCodec } from "./verdict-entries.ts"
import { type LogCursorPosition } from "../../protocol/log.ts"

/** The replicated state of a gate. */
export interface GateState {
  /** The skips that the state reflects, although their verdicts come later in the log. */
  readonly anticipated: ReadonlyArray<Execution>
  /** Includes the voters' open requests. */
  readonly quarantine: ReadonlyArray<QuarantinedMethod>
}

export const gateStateCodec: Codec<GateState> = struct({
  anticipated: list(executionCodec),
  quarantine: list(struct({ type: text, key: text, member: text, strikes: varint, untilMs: optionalVarint })),
})

/**
 * The round of an execution that is known to end. Otherwise each slow call would end the process again in the replay
 * after every later one, or under a lower limit.
 */
const FINISHED_ROUND = 8

/**
 * Numbers the executions of each entry, and refuses those that are skipped or in quarantine. Every call, message and
 * step of a run passes here before any user code runs for it. The gate is also the `RunningExecution` that the
 * watchdog reads, which saves an allocation for each call.
 */
export class ExecutionGate implements CallGate, RunningExecution {
  seq = 0
  index = 0
  provenFrom: number | undefined
  writers: ReadonlyArray<string> = []
  /** An earlier incarnation or a quorum has finished the executions before this one with the same code. */
  finishedBefore: Execution | undefined
  /** The executions that voters claim to have finished, once for each claim that was read ahead. Not replicated. */
  claimed: ReadonlyArray<Execution> = []
  /** A new object for each entry, because storing a new key in an old object costs a call into V8. */
  #call = { type: "", key: "", member: "" }
  #timeNs = 0n
  /** The executions between the one at `index` and the next. */
  #omitted = 0
  /** Undefined for an entry that is not watched. */
  #watch: ExecutionWatch | undefined
  #quarantine = new Quarantine()
  #requests = new QuarantineTally(this.#quarantine)
  /** The log's time at the last lift that this instance has applied. Not replicated. */
  liftedMs = 0
  #anticipated: ReadonlyArray<Execution> = []
  /** The verdicts on entries that have yet to be executed. Not replicated. */
  #ahead: ReadonlyArray<Execution> = []
  /** False on the hot path: nothing in this entry can be refused. */
  #mayRefuse = false

  get type(): string {
    return this.#call.type
  }

  get key(): string {
    return this.#call.key
  }

  get member(): string {
    return this.#call.member
  }

  get round(): number {
    return this.finishedBefore !== undefined && compareExecutions(this, this.finishedBefore) < 0
      ? FINISHED_ROUND
      : this.claimed.filter((one) => isSameExecution(one, this)).length
  }

  get quarantine(): Quarantine {
    return this.#quarantine
  }

  get requests(): QuarantineTally {
    return this.#requests
  }

  get state(): GateState {
    return {
      anticipated: this.#anticipated,
      quarantine: [...this.#quarantine.methods, ...this.#requests.open],
    }
  }

  restore({ anticipated, quarantine }: GateState): void {
    this.#anticipated = anticipated
    this.#quarantine = new Quarantine(quarantine.filter((one) => !isRequest(one)))
    this.#requests = new QuarantineTally(this.#quarantine, quarantine.filter(isRequest))
  }

  /** Ends the quarantine of all methods. */
  lift(timeNs: bigint): void {
    this.restore({ anticipated: this.#anticipated, quarantine: [] })
    this.liftedMs = Number(timeNs / 1_000_000n)
  }

  /** Takes verdicts that were read ahead. Their entries must not have been executed. */
  expect(skipped: ReadonlyArray<Execution>): void {
    const added = skipped.filter((one) => !includesExecution(this.#ahead, one))
    this.#ahead = [...this.#ahead, ...added].toSorted(compareExecutions)
  }

  expectedIn(seq: number): ReadonlyArray<Execution> {
    return this.#ahead.filter((one) => one.seq === seq)
  }

  anticipates(execution: Execution): boolean {
    return includesExecution(this.#anticipated, execution)
  }

  beginEntry(
    { seq, timeNs }: Pick<LogCursorPosition, "seq" | "timeNs">,
    watch: ExecutionWatch | undefined,
  ): void {
    this.seq = seq
    this.index = -1
    this.#omitted = 0
    this.#call = { type: "", key: "", member: "" }
    this.#timeNs = timeNs
    this.#watch = watch
    this.#mayRefuse = this.#quarantine.methods.length > 0
    if ((this.#ahead[0]?.seq ?? Infinity) > seq) return
    this.#anticipated = [...this.#anticipated, ...this.expectedIn(seq)]
    this.#ahead = this.#ahead.filter((one) => one.seq > seq)
    this.#mayRefuse = true
  }

  admit(type: string, key: string, member: string): string | undefined {
    const call = this.#call
    this.index += 1 + this.#omitted
    this.#omitted = 0
    call.type = type
    call.key = key
    call.member = member
    const refusal = this.#mayRefuse ? this.#refusal() : undefined
    if (refusal === undefined) this.#watch?.begin(this)
    return refusal
  }

  /** Whether `admit` could refuse an execution of this entry. */
  get mayRefuse(): boolean {
    return this.#mayRefuse
  }

  /** Counts executions whose results this replica knows without running them. Others may run them, and number them. */
  omit(count: number): void {
    invariant(count === 0 || !this.#mayRefuse, "an execution that may be refused passes the gate")
    this.#omitted += count
  }

  /** Returns the refusal of a call that is in quarantine at the last entry. */
  quarantineOf(call: ActorCall): string | undefined {
    return this.#quarantine.methods.length === 0 ? undefined : this.#quarantine.refusalOf(call, this.#nowMs)
  }

  endEntry(): void {
    if (this.index >= 0) this.#watch?.end()
  }

  /**
   * Handles the entry that decides a verdict. The quarantine's period begins only now, so that it covers the retries
   * that have queued up meanwhile. Returns false if the state does not reflect the skip, and is therefore wrong.
   */
  settle(skipped: Execution): boolean {
    const isReflected = this.anticipates(skipped)
    this.#anticipated = this.#anticipated.filter((one) => !isSameExecution(one, skipped))
    this.#quarantine.beginPeriods(this.#nowMs)
    return isReflected
  }

  get #nowMs(): number {
    return Number(this.#timeNs / 1_000_000n)
  }

  #refusal(): string | undefined {
    const refusal = this.#quarantine.refusalOf(this, this.#nowMs)
    if (refusal !== undefined || !this.anticipates(this)) return refusal
    // The key may be a slice that retains a whole log entry.
    const call: ActorCall = { type: this.type, key: copyString(this.key), member: this.member }
    this.#quarantine.strike(call, this.#nowMs)
    return SKIPPED_DETAIL
  }
}
