import {
  bareFormOf,
  bytesOf,
  InvalidArgument,
  LockstepError,
  NoQuorum,
  type Outcome,
  Overloaded,
  type Partition,
  readerOf,
  sliceOf,
  wireTagsIn,
} from "@lockstep/core"
import type { ClientLimits, ReplicationMode } from "@lockstep/replication"
import type { ReplicaContractPoller } from "./contract-watch.ts"
import { describeCallee, type PendingCall } from "./pending-call.ts"

/** A partition that does not read the wire form is asked again after this long. */
const ASK_AGAIN_MS = 2000

export interface WireFormGateOptions {
  readonly mode: Pick<ReplicationMode, "traits" | "quorum">
  readonly partition: Partition
  readonly limits: ClientLimits
  readonly contracts: Pick<ReplicaContractPoller, "supportOf" | "awaitCurrent">
  /** Sends `VALUES_METHOD` in the way of this call, and with its deadline. */
  probe(call: PendingCall, startMs: number): Promise<Outcome | LockstepError>
  submit(calls: ReadonlyArray<PendingCall>, startMs: number): void
  flush(): void
  fail(call: PendingCall, error: LockstepError): void
}

/** The calls of one event loop turn. */
interface Turn {
  readonly calls: ReadonlyArray<PendingCall>
  readonly startMs: number
}

/**
 * Keeps the tags of the wire form from a partition that cannot read them. The first call with such a tag waits until
 * that is known, and later calls wait behind it. A state machine's answer depends on the class.
 */
export class WireFormGate {
  readonly #options: WireFormGateOptions
  readonly #readers = new Set<string>()
  /** For each other class, the time until which its calls take the old form. */
  readonly #legacyUntilMs = new Map<string, number>()
  readonly #held: Array<Turn> = []
  #heldCount = 0
  #heldBytes = 0

  constructor(options: WireFormGateOptions) {
    this.#options = options
  }

  get heldCount(): number {
    return this.#heldCount
  }

  pass(calls: ReadonlyArray<PendingCall>, startMs: number): void {
    if (this.#held.length === 0 && !calls.some(this.#isDoubtful)) return this.#options.submit(calls, startMs)
    const held = calls.filter((call) => this.#hold(call))
    if (held.length > 0 && this.#held.push({ calls: held, startMs }) === 1) void this.#drain()
  }

  /** Call this when a contract has changed. A replica may have returned with an earlier version. */
  review(): void {
    if (this.#readers.size > 0 && this.#isRuledOut) this.#readers.clear()
  }

  /** Hands the held calls to a protocol that is about to close, and so fails them. */
  close(): void {
    for (const { calls, startMs } of this.#held.splice(0)) this.#options.submit(calls, startMs)
    this.#heldCount = this.#heldBytes = 0
  }

  readonly #isDoubtful = ({ type, args }: PendingCall): boolean =>
    !this.#readers.has(type) && wireTagsIn(readerOf(args)) !== "none"

  #hold(call: PendingCall): boolean {
    const { commandsMax, bytesMax } = this.#options.limits
    if (this.#heldCount >= commandsMax || this.#heldBytes >= bytesMax) {
      const detail = `This client already has ${this.#heldCount} pending commands (${this.#heldBytes} bytes of arguments)`
      this.#options.fail(call, new Overloaded(detail))
      return false
    }
    this.#heldCount++
    this.#heldBytes += call.args.end - call.args.start
    return true
  }

  async #drain(): Promise<void> {
    let failure: LockstepError | undefined
    for (let turn = this.#held[0]; turn !== undefined; turn = this.#held[0]) {
      const { calls, startMs } = turn
      if (performance.now() < startMs + this.#options.limits.deadlineMs) failure = undefined
      for (const call of calls) {
        const isLegacy = startMs < (this.#legacyUntilMs.get(call.type) ?? 0)
        if (failure !== undefined || isLegacy || !this.#isDoubtful(call)) continue
        this.#options.flush()
        failure = await this.#ask(call, startMs)
        if (this.#held[0] !== turn) return // closed
      }
      this.#held.shift()
      this.#options.submit(
        calls.filter((call) => this.#release(call, failure)),
        startMs,
      )
    }
    this.#options.flush()
  }

  /** Records whether the partition reads the wire form for the call's class, or returns why that is unknown. */
  async #ask(call: PendingCall, startMs: number): Promise<LockstepError | undefined> {
    const { mode, contracts, partition } = this.#options
    const isVoted = mode.traits.executes === "all"
    const isStated = (): boolean => contracts.supportOf("values", partition).having.length > 0
    if (!isVoted || this.#isRuledOut) await contracts.awaitCurrent(partition)
    let isRead = !this.#isRuledOut
    // Without a log, the probe only waits for a replica to run. The earliest versions of Lockstep send no contract.
    if (isRead && (isVoted || !isStated())) {
      const outcome = await this.#options.probe(call, startMs)
      if (("reason" in outcome ? outcome.reason : outcome._tag) === "SessionExpired")
        return this.#ask(call, startMs)
      if (outcome instanceof LockstepError) return outcome
      if (!isVoted) await contracts.awaitCurrent(partition)
      isRead = isVoted ? outcome._tag === "Returned" : isStated() && !this.#isRuledOut
    }
    if (isRead) this.#readers.add(call.type)
    else this.#legacyUntilMs.set(call.type, performance.now() + ASK_AGAIN_MS)
    return undefined
  }

  /** New rules need a quorum of voters. Without a log, any replica may receive a call. */
  get #isRuledOut(): boolean {
    const { mode, contracts, partition } = this.#options
    const { voters, lacking } = contracts.supportOf("values", partition)
    return lacking.length > (mode.traits.executes === "all" ? Math.max(0, voters.length - mode.quorum) : 0)
  }

  /** Gives a held call the form that the partition reads. Returns false if the call has failed instead. */
  #release(call: PendingCall, failure: LockstepError | undefined): boolean {
    this.#heldCount--
    this.#heldBytes -= call.args.end - call.args.start
    if (!this.#isDoubtful(call)) return true
    if (failure === undefined && wireTagsIn(readerOf(call.args)) === "details") {
      call.args = sliceOf(bareFormOf(bytesOf(call.args)))
      return true
    }
    this.#options.fail(call, failure === undefined ? unreadValueError(call) : unsentErrorOf(failure))
    return false
  }
}

function unreadValueError({ callee, type }: PendingCall): InvalidArgument {
  return new InvalidArgument(
    describeCallee(callee),
    `an argument holds an instance of a value class, which the group cannot read yet. First deploy ${type} with its \`values\`, and this version of Lockstep, to every replica`,
  )
}

/** The probe's outcome may be unknown, but the call has certainly not been sent. */
function unsentErrorOf(failure: LockstepError): LockstepError {
  const detail = "The command was not sent: the client must first ask the replicas which values they read"
  if (failure instanceof NoQuorum) {
    const { needed, testimonies, missing } = failure
    return new NoQuorum({
      needed,
      testimonies,
      missing,
      command: undefined,
      seq: undefined,
      detail: `${detail}.`,
    })
  }
  if (failure.tookEffect === "no") return failure
  return new Overloaded(`${detail}, and that ended in ${failure.name}`, "Retry when the group is available")
}
