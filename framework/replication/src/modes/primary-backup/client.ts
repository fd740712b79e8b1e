import {
  ByteReader,
  ByteWriter,
  decodeOutcomes,
  NotEnoughReplicas,
  OutcomeUnknown,
  Overloaded,
  type ReplicaId,
  SessionId,
} from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { ReplyCounts } from "../../client/reply-counts.ts"
import { backoffMs } from "../../client/backoff.ts"
import { decodeAndHandleReply, hasSlowMark, type ReplyMessage } from "../../client/replies.ts"
import { ClientSession } from "../../client/client-session.ts"
import type {
  ClientCounts,
  ClientInput,
  ClientOptions,
  ClientOutput,
  ClientProtocol,
  SubmittedCall,
} from "../../protocol/mode.ts"
import { PrimaryLocator } from "./primary-locator.ts"
import { InFlightBatch } from "./in-flight-batch.ts"
import { Reply, ClientRequest } from "./request.ts"

/** After this many sends without a reply, the primary may be down, and the client locates it again. */
const SENDS_BEFORE_LOCATE = 2
/**
 * How long before a batch's deadline the client asks the primary to cancel the batch. The primary cancels
 * only a batch that has not started executing. For short call timeouts, the client uses the timeout
 * multiplied by `WITHDRAW_SHARE` if that is less.
 */
const WITHDRAW_MS = 500
const WITHDRAW_SHARE = 0.1

/**
 * Client protocol of the primary-backup mode for one partition. Locates the primary and sends it batches,
 * each to be executed at most once.
 */
export class PrimaryBackupClient<Call extends SubmittedCall> implements ClientProtocol<Call> {
  readonly #options: ClientOptions
  readonly #locator: PrimaryLocator
  readonly #session: ClientSession<Call, InFlightBatch<Call>>
  #token = 0
  /**
   * The highest record position in any result that this client has received. The client's later queries never
   * return state from before this position.
   */
  #lastSeenPosition: number
  #counts = { strangers: 0, appendedAgain: 0, asked: 0 }
  readonly #answers = new ReplyCounts()

  constructor(options: ClientOptions) {
    this.#options = options
    this.#locator = new PrimaryLocator(options.roster)
    this.#session = new ClientSession(options, (batch) => new InFlightBatch(batch))
    this.#lastSeenPosition = options.session === undefined ? 0 : new ByteReader(options.session).varint()
  }

  get session(): Uint8Array | undefined {
    if (this.#lastSeenPosition === 0) return undefined
    const writer = new ByteWriter(8)
    writer.varint(this.#lastSeenPosition)
    return writer.take()
  }

  adopt(session: Uint8Array): boolean {
    return new ByteReader(session).varint() <= this.#lastSeenPosition
  }

  get busy(): boolean {
    return this.#session.busy
  }

  get counts(): ClientCounts {
    return { ...this.#counts, ...this.#session.counts, ...this.#answers.counts }
  }

  step(input: ClientInput<Call>): ReadonlyArray<ClientOutput<Call>> {
    this.#session.advance(input)
    switch (input._tag) {
      case "Submit":
        for (const call of input.calls) this.#session.submit(call, input.nowMs, call.reads)
        break
      case "Flush":
        this.#dispatch(input.nowMs)
        break
      case "Reply":
        this.#handleReply(input.from, input.bytes, input.nowMs)
        break
      case "NoResponders":
        this.#handleNoResponders(input.token, input.nowMs)
        break
      case "Reconnected":
        for (const pending of this.#session.inFlight.values()) pending.retryAtMs = input.nowMs
        this.#locate(input.nowMs)
        this.#tick(input.nowMs)
        break
      case "Roster":
        if (this.#locator.updateRoster(input.roster)) this.#locate(input.nowMs)
        break
      case "Leaderless":
        this.#session.leaderless()
        break
      case "Retry":
        this.#retry(input.number, input.call, input.nowMs)
        break
      case "Tick":
        this.#tick(input.nowMs)
        break
      case "Close":
        this.#session.close(input.nowMs)
        this.#tick(input.nowMs)
        break
      default: // the client does not append to the log in this mode
    }
    return this.#session.takeOutputs()
  }

  /**
   * Sends queued batches until the limit on in-flight batches is reached, or until the next batch must wait
   * for the session to open.
   */
  #dispatch(nowMs: number): void {
    if (!this.busy) return
    if (this.#locator.primary === undefined) return this.#locateIfDue(nowMs)
    const session = this.#session
    for (let batch = session.next(nowMs); batch !== undefined; batch = session.next(nowMs))
      this.#send(batch, nowMs)
  }

  /** Sends a batch to the primary. The first attempt of a bounded-staleness query goes to a backup. */
  #send(pending: InFlightBatch<Call>, nowMs: number): void {
    const { primary, term } = this.#locator
    pending.retryAtMs = nowMs + backoffMs(pending.sends) + this.#session.limit.queueMs
    if (primary === undefined) return this.#locateIfDue(nowMs)
    if (pending.sends++ > 0) this.#counts.appendedAgain++
    const { client } = this.#options
    const { payload: envelope, kind, reads } = pending
    if (kind === "query") {
      const isBounded = typeof reads === "object" && pending.sends === 1
      const maxStalenessMs = isBounded ? reads.maxStalenessMs : undefined
      for (const slow of isBounded ? this.#locator.startSlowCheck(nowMs) : [])
        this.#sendRequest(slow, encode(ClientRequest, { _tag: "Locate", client }))
      const atLeast = this.#lastSeenPosition
      const request = encode(ClientRequest, { _tag: "Read", client, term, maxStalenessMs, atLeast, envelope })
      return this.#sendRequest(
        isBounded ? this.#locator.nextBackup(primary) : primary,
        request,
        pending.calls,
      )
    }
    const { sentInTerm, isRetried } = pending
    const isFirst = sentInTerm === undefined || sentInTerm === term || isRetried || kind === "opening"
    const _tag = isRetried ? "ExecuteAgain" : isFirst ? "Execute" : "LookUp"
    if (_tag === "LookUp")
      return this.#sendRequest(primary, encode(ClientRequest, { _tag, client, term, envelope }))
    pending.sentInTerm = term
    const token = this.#token++
    const bytes = encode(ClientRequest, { _tag, client, term, copy: token, envelope })
    pending.copies.add(token)
    this.#session.emit({ _tag: "SendToReplica", replica: primary, bytes, token, calls: pending.calls })
  }

  #sendRequest(replica: ReplicaId, bytes: Uint8Array, calls: InFlightBatch<Call>["calls"] = []): void {
    this.#session.emit({ _tag: "SendToReplica", replica, bytes, calls })
  }

  /** Asks all voters for the current primary, unless the last round was too recent. */
  #locateIfDue(nowMs: number): void {
    if (this.#locator.isLocateDue(nowMs)) this.#locate(nowMs)
  }

  #locate(nowMs: number): void {
    const bytes = encode(ClientRequest, { _tag: "Locate", client: this.#options.client })
    const { voters, needsRoster } = this.#locator.startLocateRound(nowMs)
    this.#counts.asked += voters.length
    for (const voter of voters) this.#sendRequest(voter, bytes)
    if (needsRoster) this.#session.emit({ _tag: "Refresh" })
  }

  #handleReply(from: string, bytes: Uint8Array, nowMs: number): void {
    const isValid = decodeAndHandleReply(
      { from, bytes },
      (statement) => decode(Reply, statement),
      (reply, message) => {
        if (reply._tag === "Elsewhere")
          this.#locator.recordPace(message.replica, { isSlow: hasSlowMark(message) })
        this.#updatePrimary(reply, message.replica, nowMs)
        this.#handleBatchReply(reply, message, nowMs)
      },
    )
    if (!isValid) this.#counts.strangers++
  }

  /** If the reply reveals a new primary, resends all in-flight batches to it. */
  #updatePrimary(reply: Reply, from: ReplicaId, nowMs: number): void {
    if (!this.#locator.updatePrimary(reply, from)) return
    const named = reply.number === undefined ? undefined : this.#session.inFlight.get(reply.number)
    if (reply._tag === "Elsewhere" && named !== undefined) named.handleRedirect(reply)
    for (const pending of this.#session.inFlight.values()) {
      pending.sends = pending.kind === "query" ? Math.min(pending.sends, 1) : 0
      this.#send(pending, nowMs)
    }
    this.#dispatch(nowMs)
  }

  /**
   * Handles a NATS "no responders" notice for one transmission of a batch. If no transmission of the batch
   * can have reached a replica, the client treats the batch as never sent.
   */
  #handleNoResponders(token: number, nowMs: number): void {
    for (const pending of this.#session.inFlight.values()) pending.discardCopy(token)
    this.#locateIfDue(nowMs)
  }

  #handleBatchReply(reply: Reply, message: ReplyMessage, nowMs: number): void {
    const pending = reply.number === undefined ? undefined : this.#session.inFlight.get(reply.number)
    if (pending === undefined) return
    switch (reply._tag) {
      case "Answered": {
        const outcomes = pending.isOutdated(reply.term) ? undefined : pending.reply.add(message)
        if (outcomes !== undefined) this.#handleAnswered(pending, reply, [outcomes, message.replica], nowMs)
        return
      }
      case "Elsewhere":
        return pending.handleRedirect(reply) ? this.#send(pending, nowMs) : undefined
      case "Stale":
        return this.#send(pending, nowMs)
      case "Unstarted":
      case "Unrecorded":
        if (reply._tag === "Unstarted" && pending.discardCopiesOf(reply.term - 1))
          return this.#send(pending, nowMs)
        if (pending.kind === "command" && pending.sentInTerm !== undefined && pending.sentInTerm < reply.term)
          this.#session.giveUp(pending, this.#outcomeUnknown(NO_RECORD_OF_COMMAND_MESSAGE))
        return
      case "Refused":
        return this.#handleRefused(pending, reply, nowMs)
    }
  }

  #handleAnswered(
    pending: InFlightBatch<Call>,
    reply: Reply & { readonly _tag: "Answered" },
    [bytes, from]: readonly [outcomes: Buffer, from: ReplicaId],
    nowMs: number,
  ): void {
    if (pending.kind === "opening") this.#session.handleOpened(pending, SessionId(reply.session))
    else {
      const outcomes = decodeOutcomes(bytes, pending.calls.length, pending.calls)
      this.#answers.add(from)
      this.#lastSeenPosition = Math.max(this.#lastSeenPosition, reply.position)
      const answer = { outcomes, seq: reply.position }
      this.#session.settle(pending, answer, { isOnlyCopy: pending.isOnlyCopyIn(reply.term) })
    }
    this.#dispatch(nowMs)
  }

  #handleRefused(
    pending: InFlightBatch<Call>,
    reply: Reply & { readonly _tag: "Refused" },
    nowMs: number,
  ): void {
    // a delayed refusal from another term does not apply to the copies sent since
    if (pending.kind !== "query" && pending.sentInTerm !== reply.term) return
    if (pending.isRetried) {
      const detail = `The primary refused the retry, and the outcome of the earlier attempt is unknown. ${reply.detail}.`
      return this.#session.giveUp(pending, this.#outcomeUnknown(detail))
    }
    const Refusal = reply.reason === "Overloaded" ? Overloaded : NotEnoughReplicas
    this.#session.refuse(pending, () => new Refusal(reply.detail))
    this.#dispatch(nowMs)
  }

  #tick(nowMs: number): void {
    for (const pending of this.#session.inFlight.values()) {
      const isOver = this.#session.deadlineClockMs(nowMs) >= pending.deadlineMs
      if (isOver) this.#expire(pending)
      if (!isOver && pending.sends >= SENDS_BEFORE_LOCATE) this.#locateIfDue(nowMs)
      if (!isOver && this.#session.deadlineClockMs(nowMs + this.#withdrawMs) >= pending.deadlineMs)
        this.#withdraw(pending, nowMs)
      if (!isOver && nowMs >= pending.retryAtMs) this.#resend(pending, nowMs)
    }
    this.#session.expireWaiting(nowMs, () => this.#locator.unreachableError())
    this.#dispatch(nowMs)
  }

  #resend(pending: InFlightBatch<Call>, nowMs: number): void {
    // A silent backup may have been replaced. The primary answers in its place, so nothing else would show that.
    if (typeof pending.reads === "object" && this.#locator.tryRefresh(nowMs))
      this.#session.emit({ _tag: "Refresh" })
    this.#send(pending, nowMs)
  }

  get #withdrawMs(): number {
    return Math.min(WITHDRAW_MS, this.#options.limits.deadlineMs * WITHDRAW_SHARE)
  }

  /**
   * Asks the primary to refuse a batch that it has not started, so that the caller gets a definite "not
   * executed" instead of an unknown outcome.
   */
  #withdraw(pending: InFlightBatch<Call>, nowMs: number): void {
    const { primary, term } = this.#locator
    const { kind, sentInTerm, withdrawnMs, payload: envelope, deadlineMs } = pending
    if (withdrawnMs === deadlineMs || primary === undefined || kind === "opening") return
    if (kind === "command" && sentInTerm !== term) return // the primary of another term may have started it
    pending.withdrawnMs = deadlineMs
    pending.retryAtMs = nowMs + this.#withdrawMs
    this.#sendRequest(
      primary,
      encode(ClientRequest, { _tag: "Withdraw", client: this.#options.client, term, envelope }),
    )
  }

  #expire(pending: InFlightBatch<Call>): void {
    const { primary } = this.#locator
    const detail = `${primary === undefined ? "The primary" : `Primary ${primary}`} did not reply before the deadline.`
    if (pending.mayBeExecuted) this.#session.giveUp(pending, this.#outcomeUnknown(detail))
    else this.#session.abandon(pending, () => this.#locator.unreachableError())
  }

  /**
   * Returns a factory of `OutcomeUnknown` errors for the commands of a batch that may or may not have
   * executed. The caller can retry them.
   */
  #outcomeUnknown(detail: string) {
    return ({ session, number }: InFlightBatch<Call>, index: number): OutcomeUnknown => {
      const command = { partition: this.#options.partition, session, number: number + index }
      const { primary, voters } = this.#locator
      const missing = primary === undefined ? voters : [primary]
      return new OutcomeUnknown(
        { needed: 1, testimonies: [], missing, command, detail },
        OUTCOME_UNKNOWN_ADVICE,
      )
    }
  }

  /**
   * Handles the caller's `client.retry(error)`, and resends the batch. From now on, the primary may execute
   * the batch again if the primary has no record of an earlier execution.
   */
  #retry(number: number, call: Call, nowMs: number): void {
    const pending = this.#session.retry(
      number,
      call,
      nowMs,
      this.#outcomeUnknown(SUPERSEDED_BY_NEWER_RETRY_MESSAGE),
    )
    if (pending === undefined) return
    pending.resetForRetry()
    this.#send(pending, nowMs)
  }
}

// Message texts of the `OutcomeUnknown` errors that the primary-backup client raises.
const NO_RECORD_OF_COMMAND_MESSAGE =
  "The primary that the command was sent to was replaced, and the new primary has no record of the command. A command that computes for longer than `leaseMs` causes this for its first few attempts."
const OUTCOME_UNKNOWN_ADVICE =
  "The command may or may not take effect. Call client.retry(error) to get the result. If the primary has no record of the command, the retry executes the command again. External side effects may then happen twice, with the same `context.id`."
const SUPERSEDED_BY_NEWER_RETRY_MESSAGE =
  "client.retry() was called again for the same command. Await that newer call for the result."
