import {
  ByteReader,
  ByteWriter,
  decodeOutcomes,
  OutcomeUnknown,
  Overloaded,
  type ReplicaId,
} from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { ReplyCounts } from "../../client/reply-counts.ts"
import { backoffMs } from "../../client/backoff.ts"
import { decodeAndHandleReply, hasSlowMark, type ReplyMessage } from "../../client/replies.ts"
import { ClientSession } from "../../client/client-session.ts"
import type { VersionVector } from "../../crdt/version.ts"
import type {
  ClientCounts,
  ClientInput,
  ClientOptions,
  ClientOutput,
  ClientProtocol,
  SubmittedCall,
} from "../../protocol/mode.ts"
import { CausalHistory } from "./causal-history.ts"
import { ReplicaSelector } from "./replica-selector.ts"
import { Reply, ClientRequest, deriveSessionId, RESEND_MARK } from "./request.ts"
import { InFlightBatch } from "./in-flight-batch.ts"

/**
 * Client protocol of the multi-master mode for one partition. Sends batches to the nearest replica, and fails
 * over to another when that replica is unreachable.
 */
export class MultiMasterClient<Call extends SubmittedCall> implements ClientProtocol<Call> {
  readonly #options: ClientOptions
  readonly #selector: ReplicaSelector
  readonly #session: ClientSession<Call, InFlightBatch<Call>>
  readonly #answers = new ReplyCounts()
  /**
   * The writes that this client has observed. A replica must have applied them all before it serves the
   * client.
   */
  #seen: CausalHistory
  /** For each replica, the set of writes that the replica last reported as persisted on its disk. */
  readonly #durable = new Map<ReplicaId, CausalHistory>()
  /**
   * The check in progress, if any, for whether writes that this client has observed are lost on every
   * replica. A `Behind` reply starts the check. `since` is the id of the check's first request. `seen` holds
   * the writes that the client had observed when the check started. `found` holds the writes that each
   * replica has since reported as persisted.
   */
  #lossCheck:
    | {
        readonly since: number
        readonly seen: VersionVector
        readonly found: Map<ReplicaId, CausalHistory>
      }
    | undefined
  /** The number of the last batch that timed out. */
  #timedOutBatch: number | undefined
  #nextRequestId = 0
  #nextCopy = 0
  #counts = { strangers: 0, appendedAgain: 0, asked: 0 }

  constructor(options: ClientOptions) {
    this.#options = options
    this.#seen = options.session === undefined ? new CausalHistory() : decodeSessionHistory(options.session)
    this.#selector = new ReplicaSelector(options.roster)
    this.#session = new ClientSession(options, (batch) => new InFlightBatch(batch))
  }

  get busy(): boolean {
    return this.#session.busy
  }

  get counts(): ClientCounts {
    return { ...this.#counts, ...this.#session.counts, ...this.#answers.counts }
  }

  get session(): Uint8Array {
    const writer = new ByteWriter(64)
    this.#seen.encode(writer)
    return writer.take()
  }

  behind(session: Uint8Array): ReadonlyArray<ReplicaId> {
    const sessionHistory = decodeSessionHistory(session)
    return this.#selector.voters.filter((voter) => this.#durable.get(voter)?.covers(sessionHistory) !== true)
  }

  adopt(session: Uint8Array): boolean {
    const wanted = decodeSessionHistory(session)
    if (this.#seen.covers(wanted)) return true
    // Writes that only another replica has would hold up every call, for as long as that replica is cut off.
    const { place } = this.#selector
    const durable = place && this.#durable.get(place.replica)
    if (durable?.covers(wanted) !== true) return false
    this.#seen.merge(durable.sessionAt(wanted.vector))
    return true
  }

  adoptAll(): ReadonlyArray<ReplicaId> {
    const silent = this.#selector.voters.filter((voter) => !this.#durable.has(voter))
    if (silent.length === 0)
      for (const durable of this.#durable.values()) this.#seen.merge(durable.sessionAt(durable.vector))
    return silent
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
        this.#handleReply(input)
        break
      case "NoResponders":
        this.#handleNoResponders(input.token, input.nowMs)
        break
      case "Reconnected":
        for (const sent of this.#session.inFlight.values()) sent.retryAtMs = input.nowMs
        this.#tick(input.nowMs)
        break
      case "Roster":
        if (this.#selector.updateRoster(input.roster)) this.#dispatch(input.nowMs)
        break
      case "Compare":
        if (input.isBeforeCall === true) this.#locate(input.nowMs) // selects a replica, or replaces a dead one
        this.#survey(input.nowMs)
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
      default: // this mode does not append to the log
    }
    return this.#session.takeOutputs()
  }

  /** Sends queued batches, up to the in-flight limit. */
  #dispatch(nowMs: number): void {
    if (!this.busy) return
    if (this.#session.inFlight.size === 0) this.#selector.reconsider(nowMs)
    if (this.#selector.place === undefined) return this.#locate(nowMs)
    const move = this.#selector.leaveIfSlow(nowMs)
    if (move === "draining") return
    if (move === "left") this.#resendInFlight(nowMs)
    const search = this.#selector.startLocalSearch(nowMs)
    if (search === "all") this.#survey(nowMs)
    else if (search === "selected") this.#sendLocate([this.#selector.place.replica])
    const session = this.#session
    for (let batch = session.next(nowMs); batch !== undefined; batch = session.next(nowMs))
      // the session id is derived from the client id, so opening a session needs no round trip
      if (batch.kind === "opening")
        session.handleOpened(batch, deriveSessionId(this.#options.client, batch.number))
      else this.#send(batch, nowMs)
  }

  /**
   * Sends a batch to the currently selected replica. A batch may be executed only by the replica that it was
   * first sent to. If the client has selected another replica since then, the batch is sent to both replicas.
   * The newly selected replica does not execute the batch, but returns the result if it has the result
   * stored.
   */
  #send(batch: InFlightBatch<Call>, nowMs: number): void {
    batch.retryAtMs = nowMs + backoffMs(batch.sends) + this.#session.limit.queueMs
    const { place } = this.#selector
    if (place === undefined) return this.#locate(nowMs)
    if (batch.sends++ > 0) this.#counts.appendedAgain++
    const isFirst = batch.sentTo === undefined
    if (isFirst) batch.sentAtMs = nowMs
    const sentTo = (batch.sentTo ??= place)
    const { client } = this.#options
    const { payload: envelope, calls } = batch
    const copy = this.#nextCopy++
    const request = { _tag: "Execute", client, ...sentTo, copy, seen: this.#seen, envelope } as const
    const statesAge = !isFirst && batch.kind === "command" && sentTo.run.endsWith(RESEND_MARK)
    const ageMs = Math.max(0, Math.ceil(nowMs - batch.sentAtMs))
    const bytes = encode(ClientRequest, statesAge ? { ...request, _tag: "Resend", ageMs } : request)
    batch.copies.add(copy)
    this.#session.emit({ _tag: "SendToReplica", replica: sentTo.replica, bytes, token: copy, calls })
    if (place.replica === sentTo.replica) return
    const question = encode(ClientRequest, request)
    this.#session.emit({ _tag: "SendToReplica", replica: place.replica, bytes: question, calls })
  }

  #locate(nowMs: number): void {
    const targets = this.#selector.startLocateRound(nowMs)
    if (targets === undefined) return
    this.#sendLocate(targets.voters)
    if (targets.needsRoster) this.#session.emit({ _tag: "Refresh" })
  }

  /**
   * Sends `Locate` to all voters to learn their current state. Also reloads the roster if a reload is due, to
   * discover added or removed replicas.
   */
  #survey(nowMs: number): void {
    this.#sendLocate(this.#selector.voters)
    if (this.#selector.isRosterDue(nowMs)) this.#session.emit({ _tag: "Refresh" })
  }

  /** Sends `Locate` to the voters, to learn which are ready and which writes they have persisted. */
  #sendLocate(voters: ReadonlyArray<ReplicaId>): void {
    const bytes = encode(ClientRequest, {
      _tag: "Locate",
      client: this.#options.client,
      requestId: this.#nextRequestId++,
    })
    this.#counts.asked += voters.length
    for (const replica of voters) this.#session.emit({ _tag: "SendToReplica", replica, bytes })
  }

  #handleReply({ from, bytes, server = "", nowMs }: ClientInput<Call> & { readonly _tag: "Reply" }): void {
    this.#selector.server = server
    const isValid = decodeAndHandleReply(
      { from, bytes },
      (statement) => decode(Reply, statement),
      (reply, message) => {
        if (reply._tag === "Here") {
          this.#updateDurable(message.replica, reply)
          this.#selector.recordPace(message.replica, { isSlow: hasSlowMark(message) })
        }
        this.#handleBatchReply(reply, message, nowMs)
        if (this.#selector.handleReply(message.replica, reply, nowMs)) this.#resendInFlight(nowMs)
        this.#dispatch(nowMs)
      },
    )
    if (!isValid) this.#counts.strangers++
  }

  /**
   * Starts checking whether writes that this client has observed are lost on every replica. Called when one
   * replica reports that it is missing some of those writes.
   */
  #startLossCheck(nowMs: number): void {
    this.#lossCheck ??= { since: this.#nextRequestId, seen: this.#seen.vector.copy(), found: new Map() }
    this.#survey(nowMs)
  }

  /**
   * Records which writes a replica has persisted.
   *
   * Also completes a running check for lost writes, once all voters (the group's active replicas) have
   * replied. A write that the client has observed but that no voter has is permanently lost. The client
   * removes such writes from its session, so that replicas stop waiting for them.
   */
  #updateDurable(replica: ReplicaId, { requestId, durable }: Reply & { readonly _tag: "Here" }): void {
    this.#durable.set(replica, durable)
    const lossCheck = this.#lossCheck
    if (lossCheck === undefined || requestId < lossCheck.since) return
    lossCheck.found.set(replica, durable)
    if (!this.#selector.voters.every((voter) => lossCheck.found.has(voter))) return
    const found = new CausalHistory()
    for (const one of lossCheck.found.values()) found.merge(one)
    const later = this.#seen.sessionAt(this.#seen.vector.difference(lossCheck.seen))
    this.#seen = found.sessionAt(lossCheck.seen)
    this.#seen.merge(later)
    this.#lossCheck = undefined
  }

  /** Resends all in-flight batches after another replica was selected. */
  #resendInFlight(nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (batch.kind === "query") batch.sentTo = undefined
      // Its reply may never come, and says nothing about the queue of the replica that is selected now.
      else if (batch.sentTo !== undefined && this.#selector.isSlow(batch.sentTo.replica))
        this.#session.bypass(batch)
      this.#send(batch, nowMs)
    }
  }

  #handleBatchReply(reply: Reply, message: ReplyMessage, nowMs: number): void {
    if (reply._tag === "Here") return
    // With a short deadline, every refusal arrives after its batch has timed out.
    if (reply._tag === "Behind" && reply.number === this.#timedOutBatch) this.#startLossCheck(nowMs)
    const batch = this.#session.inFlight.get(reply.number)
    if (batch === undefined) return
    switch (reply._tag) {
      case "Answered": {
        const bytes = batch.reply.add(message)
        if (bytes === undefined) return
        this.#answers.add(message.replica)
        this.#seen.merge(reply.seen)
        const outcomes = decodeOutcomes(bytes, batch.calls.length, batch.calls)
        return this.#session.settle(batch, { outcomes }, { isOnlyCopy: false })
      }
      case "Unrecorded":
        // A reply to a discarded copy says nothing about the process that has the batch now.
        if (message.replica !== batch.sentTo?.replica || !batch.copies.has(reply.copy)) return
        batch.isUnrecorded = reply.run !== batch.sentTo.run
        batch.discardCopy(reply.copy)
        // An earlier copy may have reached the previous process. Later copies get replies of their own.
        if (reply.isFinal && batch.hasCopyBefore(reply.copy)) this.#handleUnrecorded(batch)
        return
      case "Unavailable":
        if (message.replica !== batch.sentTo?.replica || reply.run !== batch.sentTo.run) return
        for (const copy of batch.copies) if (copy <= reply.copy) batch.discardCopy(copy)
        return
      case "Behind":
      case "Refused": {
        if (message.replica !== batch.sentTo?.replica || reply.run !== batch.sentTo.run) return
        const detail = reply._tag === "Refused" ? reply.detail : BEHIND_DETAIL
        if (reply._tag === "Behind") this.#startLossCheck(nowMs)
        return this.#refuse(batch, `${message.replica}: ${detail}`)
      }
    }
  }

  #refuse(batch: InFlightBatch<Call>, refusal: string): void {
    batch.refusal = refusal
    this.#session.refuse(batch, () => new Overloaded(refusal))
    if (batch.calls.includes(undefined)) this.#session.undecided.add(batch)
  }

  /**
   * Handles a batch whose result cannot be found: the replica process that the batch was sent to has ended,
   * and no replica has a record of the batch. If the caller has asked for a retry, the batch is sent again
   * for execution. Otherwise the batch's calls fail with `OutcomeUnknown`.
   */
  #handleUnrecorded(batch: InFlightBatch<Call>): void {
    if (!batch.isRetried) return this.#session.giveUp(batch, this.#outcomeUnknown(UNRECORDED_DETAIL))
    batch.markUnsent()
  }

  /**
   * Handles a NATS "no responders" notice for one transmission (`copy`) of a batch. If no transmission of the
   * batch can have reached a replica, the client may send the batch to a different replica.
   */
  #handleNoResponders(copy: number, nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (!batch.copies.has(copy)) continue
      if (this.#selector.place?.replica === batch.sentTo?.replica) this.#selector.deselect()
      batch.discardCopy(copy)
    }
    this.#locate(nowMs)
  }

  #tick(nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (nowMs >= batch.deadlineMs) this.#expire(batch)
      else if (nowMs >= batch.retryAtMs) {
        if (batch.sends > 0) this.#locate(nowMs) // the replica may be down
        this.#send(batch, nowMs)
      }
    }
    this.#session.expireWaiting(nowMs, () => this.#selector.unreachableError())
    this.#dispatch(nowMs)
  }

  #expire(batch: InFlightBatch<Call>): void {
    this.#timedOutBatch = batch.number
    const mayBeExecuted = batch.kind === "command" && (batch.isRetried || batch.sentTo !== undefined)
    const detail = batch.isUnrecorded ? UNCONFIRMED_DETAIL : TIMEOUT_DETAIL
    if (mayBeExecuted) this.#session.giveUp(batch, this.#outcomeUnknown(detail))
    else this.#session.abandon(batch, () => this.#selector.unreachableError())
  }

  /**
   * Returns a factory of `OutcomeUnknown` errors for the commands of a batch that may or may not have
   * executed.
   */
  #outcomeUnknown(detail: string) {
    return (
      { session, number, sentTo, isUnrecorded }: InFlightBatch<Call>,
      index: number,
    ): OutcomeUnknown => {
      const command = { partition: this.#options.partition, session, number: number + index }
      const missing: ReadonlyArray<ReplicaId> = sentTo === undefined || isUnrecorded ? [] : [sentTo.replica]
      return new OutcomeUnknown(
        { needed: 1, testimonies: [], missing, command, detail },
        OUTCOME_UNKNOWN_ADVICE,
      )
    }
  }

  /**
   * Handles a call to `client.retry(error)` by resending the batch. A retried batch may be executed a second
   * time, but only if no replica has a record of the first execution.
   */
  #retry(number: number, call: Call, nowMs: number): void {
    const batch = this.#session.retry(number, call, nowMs, this.#outcomeUnknown(SUPERSEDED_DETAIL))
    if (batch === undefined) return
    if (batch.refusal !== undefined) return this.#refuse(batch, batch.refusal)
    batch.isRetried = true
    batch.isUnrecorded = false
    batch.sends = 0
    this.#session.markLong(batch) // its result may wait for a site that is down
    this.#send(batch, nowMs)
  }
}

/**
 * Decodes a session token into the set of writes that the client has observed. Throws `Malformed` if the
 * bytes are invalid.
 */
function decodeSessionHistory(session: Uint8Array): CausalHistory {
  const reader = new ByteReader(session)
  const history = CausalHistory.decode(reader)
  reader.end()
  return history
}

const BEHIND_DETAIL = "the replica is missing writes that this client has already observed"
const UNRECORDED_DETAIL =
  "The replica that the command was sent to has restarted and has no record of the command."
const UNCONFIRMED_DETAIL =
  "The replica that the command was sent to has restarted and has no record of the command, but has not heard from every peer that may have one."
const TIMEOUT_DETAIL =
  "The replica that the command was sent to did not reply before the deadline, and no other replica reported a result."
const SUPERSEDED_DETAIL =
  "client.retry() was called again for the same command. Await that newer call for the result."
const OUTCOME_UNKNOWN_ADVICE =
  "The command may or may not take effect. Call client.retry(error) to get the result. The retry executes the command again only when no replica can have recorded the first attempt."
