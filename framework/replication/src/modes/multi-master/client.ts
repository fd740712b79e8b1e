import {
  ByteReader,
  ByteWriter,
  decodeOutcomes,
  decodeVote,
  Malformed,
  OutcomeUnknown,
  Overloaded,
  type ReplicaId,
  type Vote,
} from "@lockstep/core"
import { Answers } from "../../client/answers.ts"
import { ClientSession } from "../../client/client-session.ts"
import type { VersionVector } from "../../crdt/version.ts"
import type {
  ClientCounts,
  ClientInput,
  ClientOptions,
  ClientOutput,
  ClientProtocol,
  Submission,
} from "../../protocol/mode.ts"
import { History } from "./history.ts"
import { Nearest } from "./nearest.ts"
import { decodeReply, encodeQuestion, type Reply, sessionNamed } from "./request.ts"
import { Sent } from "./sent.ts"

/** Initial retry backoff; doubles up to `RETRY_MS_MAX`. */
const AGAIN_MS = 250
const AGAIN_MS_MAX = 2000

/**
 * Client protocol of the multi-master mode for one partition. Sends batches to the nearest replica, and fails
 * over to another when that replica is unreachable.
 */
export class MultiMasterClient<Call extends Submission> implements ClientProtocol<Call> {
  readonly #options: ClientOptions
  readonly #nearest: Nearest
  readonly #session: ClientSession<Call, Sent<Call>>
  readonly #answers = new Answers()
  /**
   * The writes that this client has observed. A replica must have applied them all before it serves the
   * client.
   */
  #seen: History
  /** The history that each replica last reported as persisted. */
  readonly #durable = new Map<ReplicaId, History>()
  /**
   * A running check for lost writes, started by a `Behind` reply: the first request id of the check, the
   * writes that the client had observed by then, and the histories that replicas have reported since.
   */
  #doubted:
    | {
        readonly since: number
        readonly seen: VersionVector
        readonly found: Map<ReplicaId, History>
      }
    | undefined
  #questions = 0
  #copies = 0
  #counts = { strangers: 0, appendedAgain: 0, asked: 0 }

  constructor(options: ClientOptions) {
    this.#options = options
    this.#seen = options.session === undefined ? new History() : historyOf(options.session)
    this.#nearest = new Nearest(options.roster)
    this.#session = new ClientSession(options, (batch) => new Sent(batch))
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
    const told = historyOf(session)
    return this.#nearest.voters.filter((voter) => this.#durable.get(voter)?.covers(told) !== true)
  }

  step(input: ClientInput<Call>): ReadonlyArray<ClientOutput<Call>> {
    switch (input._tag) {
      case "Submit":
        for (const call of input.calls) this.#session.submit(call, input.nowMs, call.reads)
        break
      case "Flush":
        this.#dispatch(input.nowMs)
        break
      case "Vote":
        this.#hear(input)
        break
      case "Unheard":
        this.#unheard(input.token, input.nowMs)
        break
      case "Reconnected":
        for (const sent of this.#session.inFlight.values()) sent.againAtMs = input.nowMs
        this.#tick(input.nowMs)
        break
      case "Roster":
        if (this.#nearest.adopt(input.roster)) this.#dispatch(input.nowMs)
        break
      case "Compare":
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
    return this.#session.take()
  }

  /** Sends queued batches, up to the in-flight limit. */
  #dispatch(nowMs: number): void {
    if (!this.busy) return
    if (this.#session.inFlight.size === 0) this.#nearest.reconsider(nowMs)
    if (this.#nearest.place === undefined) return this.#locate(nowMs)
    if (this.#nearest.looksForLocal(nowMs)) this.#survey(nowMs)
    const session = this.#session
    const next = (): Sent<Call> | undefined => session.next(nowMs, "oldest-first")
    for (let batch = next(); batch !== undefined; batch = next())
      // the session id is derived from the client id, so opening a session needs no round trip
      if (batch.kind === "opening") session.opened(batch, sessionNamed(this.#options.client, batch.number))
      else this.#send(batch, nowMs)
  }

  /**
   * Sends a batch to the selected replica. If another replica may already have executed the batch, it is
   * resent to that replica, and the selected one only looks up its result.
   */
  #send(batch: Sent<Call>, nowMs: number): void {
    batch.againAtMs = nowMs + Math.min(AGAIN_MS * 2 ** Math.min(batch.sends, 8), AGAIN_MS_MAX)
    const { place } = this.#nearest
    if (place === undefined) return this.#locate(nowMs)
    if (batch.sends++ > 0) this.#counts.appendedAgain++
    const sentTo = (batch.sentTo ??= place)
    const { client } = this.#options
    const { payload: envelope, calls } = batch
    const copy = this.#copies++
    const question = { _tag: "Execute", client, ...sentTo, copy, seen: this.#seen, envelope } as const
    const bytes = encodeQuestion(question)
    batch.copies.add(copy)
    this.#session.say({ _tag: "Ask", replica: sentTo.replica, bytes, token: copy, calls })
    if (place.replica !== sentTo.replica)
      this.#session.say({ _tag: "Ask", replica: place.replica, bytes, calls })
  }

  #locate(nowMs: number): void {
    const whom = this.#nearest.ask(nowMs)
    if (whom === undefined) return
    this.#askAll(whom.voters)
    if (whom.needsRoster) this.#session.say({ _tag: "Refresh" })
  }

  /** Polls all voters, and checks whether sites were added or retired. */
  #survey(nowMs: number): void {
    this.#askAll(this.#nearest.voters)
    if (this.#nearest.isRosterDue(nowMs)) this.#session.say({ _tag: "Refresh" })
  }

  /** Sends `Locate` to the voters, to learn which are ready and which writes they have persisted. */
  #askAll(voters: ReadonlyArray<ReplicaId>): void {
    const bytes = encodeQuestion({
      _tag: "Locate",
      client: this.#options.client,
      question: this.#questions++,
    })
    this.#counts.asked += voters.length
    for (const replica of voters) this.#session.say({ _tag: "Ask", replica, bytes })
  }

  #hear({ from, bytes, server = "", nowMs }: ClientInput<Call> & { readonly _tag: "Vote" }): void {
    this.#nearest.server = server
    try {
      const vote = decodeVote(bytes)
      const reply = decodeReply(Buffer.from(vote.statement, "latin1"))
      if (vote.replica !== from) throw new Malformed("reply names a replica other than its sender")
      if (reply._tag === "Here") this.#learn(vote.replica, reply)
      this.#take(reply, vote, nowMs)
      if (this.#nearest.hear(vote.replica, reply, nowMs)) this.#turnTo(nowMs)
      this.#dispatch(nowMs)
    } catch (cause) {
      if (!(cause instanceof Malformed)) throw cause
      this.#counts.strangers++
    }
  }

  /**
   * Starts checking whether writes that this client has observed are lost on every replica. Called when a
   * replica reports that it is missing some.
   */
  #doubt(nowMs: number): void {
    this.#doubted ??= { since: this.#questions, seen: this.#seen.vector.copy(), found: new Map() }
    this.#survey(nowMs)
  }

  /**
   * Records a replica's persisted history. Once all voters have replied to a loss check, writes that none of
   * them has are permanently lost, and are removed from the client's session.
   */
  #learn(replica: ReplicaId, { question, durable }: Reply & { readonly _tag: "Here" }): void {
    this.#durable.set(replica, durable)
    const doubted = this.#doubted
    if (doubted === undefined || question < doubted.since) return
    doubted.found.set(replica, durable)
    if (!this.#nearest.voters.every((voter) => doubted.found.has(voter))) return
    const found = new History()
    for (const one of doubted.found.values()) found.merge(one)
    const later = this.#seen.sessionAt(this.#seen.vector.difference(doubted.seen))
    this.#seen = found.sessionAt(doubted.seen)
    this.#seen.merge(later)
    this.#doubted = undefined
  }

  /** Resends all in-flight batches after another replica was selected. */
  #turnTo(nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (batch.kind === "query") batch.sentTo = undefined
      this.#send(batch, nowMs)
    }
  }

  #take(reply: Reply, vote: Vote, nowMs: number): void {
    if (reply._tag === "Here") return
    const batch = this.#session.inFlight.get(reply.number)
    if (batch === undefined) return
    switch (reply._tag) {
      case "Answered": {
        const bytes = batch.wholeOf(vote)
        if (bytes === undefined) return
        this.#answers.add(vote.replica)
        this.#seen.merge(reply.seen)
        const outcomes = decodeOutcomes(bytes, batch.calls.length)
        return this.#session.settle(batch, { outcomes }, { isOnlyCopy: false })
      }
      case "Unrecorded":
        if (vote.replica !== batch.sentTo?.replica) return
        if (!batch.takeBack(reply.copy) && reply.isFinal) this.#lost(batch)
        return
      case "Unavailable":
        if (vote.replica !== batch.sentTo?.replica || reply.run !== batch.sentTo.run) return
        for (const copy of batch.copies) if (copy <= reply.copy) batch.takeBack(copy)
        return
      case "Behind":
      case "Refused": {
        if (vote.replica !== batch.sentTo?.replica || reply.run !== batch.sentTo.run) return
        const detail = reply._tag === "Refused" ? reply.detail : BEHIND
        if (reply._tag === "Behind") this.#doubt(nowMs)
        return this.#refuse(batch, `${vote.replica}: ${detail}`)
      }
    }
  }

  #refuse(batch: Sent<Call>, refusal: string): void {
    batch.refusal = refusal
    this.#session.refuse(batch, () => new Overloaded(refusal))
    if (batch.calls.includes(undefined)) this.#session.undecided.add(batch)
  }

  /**
   * Handles a batch whose target incarnation has ended and that no replica has recorded. The batch is
   * executed again only if the caller has retried it.
   */
  #lost(batch: Sent<Call>): void {
    if (!batch.isRetried) return this.#session.giveUp(batch, this.#unknown(UNRECORDED))
    batch.spare()
  }

  /**
   * Handles a copy that reached no replica. If that is true of all its copies, the batch can go to another
   * replica.
   */
  #unheard(copy: number, nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (!batch.copies.has(copy)) continue
      if (this.#nearest.place?.replica === batch.sentTo?.replica) this.#nearest.leave()
      batch.takeBack(copy)
    }
    this.#locate(nowMs)
  }

  #tick(nowMs: number): void {
    for (const batch of this.#session.inFlight.values()) {
      if (nowMs >= batch.deadlineMs) this.#expire(batch)
      else if (nowMs >= batch.againAtMs) {
        if (batch.sends > 0) this.#locate(nowMs) // the replica may be down
        this.#send(batch, nowMs)
      }
    }
    this.#session.expireWaiting(nowMs, () => this.#nearest.unreachable())
    this.#dispatch(nowMs)
  }

  #expire(batch: Sent<Call>): void {
    const mayBeExecuted = batch.kind === "command" && (batch.isRetried || batch.sentTo !== undefined)
    if (mayBeExecuted) this.#session.giveUp(batch, this.#unknown(TOO_LATE))
    else this.#session.abandon(batch, () => this.#nearest.unreachable())
  }

  /**
   * Returns a factory of `OutcomeUnknown` errors for the commands of a batch that may or may not have
   * executed.
   */
  #unknown(detail: string) {
    return ({ session, number, sentTo }: Sent<Call>, index: number): OutcomeUnknown => {
      const command = { partition: this.#options.partition, session, number: number + index }
      const missing: ReadonlyArray<ReplicaId> = sentTo === undefined ? [] : [sentTo.replica]
      return new OutcomeUnknown({ needed: 1, testimonies: [], missing, command, detail }, ADVICE)
    }
  }

  /** Handles `retry(error)`: from now on the batch may be executed again if no replica has recorded it. */
  #retry(number: number, call: Call, nowMs: number): void {
    const batch = this.#session.retry(number, call, nowMs, this.#unknown(ASKED_AGAIN))
    if (batch === undefined) return
    if (batch.refusal !== undefined) return this.#refuse(batch, batch.refusal)
    batch.isRetried = true
    batch.sends = 0
    this.#send(batch, nowMs)
  }
}

/** Decodes the history in a session token. Throws {@link Malformed} if the bytes are invalid. */
function historyOf(session: Uint8Array): History {
  const reader = new ByteReader(session)
  const history = History.decode(reader)
  reader.end()
  return history
}

const BEHIND = "the replica is missing writes that this client has already observed"
const UNRECORDED = "The replica that the command was sent to has restarted and has no record of the command."
const TOO_LATE =
  "The replica that the command was sent to did not reply before the deadline, and no other replica reported a result."
const ASKED_AGAIN = "This call was superseded by another retry of the same command."
const ADVICE =
  "The command may or may not take effect. `retry(error)` returns its result, and executes it again only if it is certain that no replica has recorded it."
