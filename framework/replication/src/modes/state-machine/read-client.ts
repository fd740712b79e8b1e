import { ByteReader, ByteWriter, clientClosedError, Overloaded, type ReplicaId } from "@lockstep/core"
import { encode } from "@lockstep/core/codec"
import { backoffMs } from "../../client/backoff.ts"
import { ClientSession } from "../../client/client-session.ts"
import { isPostponed } from "../../client/send-window.ts"
import type { ClientOptions, SubmittedCall } from "../../protocol/mode.ts"
import { PendingBatch, type VoteQuorum } from "./pending-batch.ts"
import { ReadRequest } from "./read-request.ts"
import type { ReceivedVote } from "./vote-inbox.ts"

/** Beyond the usual latency, a client waits this long for a voter if it has another way to get the result. */
const SPARE_VOTER_MS = 10
/** A client asks all voters at least this often, to find the fastest. */
const ASK_ALL_EVERY_MS = 1000

class PendingRead<Call extends SubmittedCall> extends PendingBatch<Call> {
  /** The position that the client had seen when it first sent the batch. */
  atLeast = 0
  sentMs = 0
  /** The time at which the client sends the queries to the log, because the replies so far differ. */
  giveUpAtMs = Number.POSITIVE_INFINITY
  asked: ReadonlyArray<ReplicaId> = []
  readonly replied = new Set<ReplicaId>()
}

/** The part of the client that uses the log. */
interface LogPath<Call> {
  readonly quorum: () => VoteQuorum
  /** Sends a query that was made at `sinceMs` through the log. */
  readonly submit: (call: Call, sinceMs: number) => void
  readonly refreshRoster: (nowMs: number) => void
}

/**
 * A client's side of eventual reads. It accepts f+1 equal replies for one log position. One of them is from a correct
 * voter, so the results are those of a released position. Everything else goes to the log.
 */
export class ReadClient<Call extends SubmittedCall> {
  /** Reads have their own session, so that they never wait behind commands when the log is slow or down. */
  readonly session: ClientSession<Call, PendingRead<Call>>
  readonly #options: ClientOptions
  readonly #log: LogPath<Call>
  /** The highest position of a result. */
  #seen = 0
  #decidedMs = Number.NEGATIVE_INFINITY
  /** The first voters to reply when the client last asked all, if they agreed. It asks only those, while they do. */
  #fastest: { readonly voters: ReadonlyArray<ReplicaId>; readonly untilMs: number } | undefined
  /** The position in the session token, until a result from the log covers it. The token may be forged. */
  #inherited: number

  constructor(options: ClientOptions, log: LogPath<Call>) {
    this.#options = options
    this.#log = log
    this.#inherited = options.session === undefined ? 0 : positionIn(options.session)
    this.session = new ClientSession(options, (batch) => new PendingRead(batch, log.quorum()), {
      order: "log",
    })
  }

  get token(): Uint8Array | undefined {
    if (this.#position === 0) return undefined
    tokenWriter.reset()
    tokenWriter.varint(this.#position)
    return tokenWriter.take()
  }

  get #position(): number {
    return Math.max(this.#seen, this.#inherited)
  }

  covers(token: Uint8Array): boolean {
    return positionIn(token) <= this.#position
  }

  /** Handles a result from the log. */
  logged(seq: number): void {
    this.#seen = Math.max(this.#seen, seq)
    this.#inherited = 0
  }

  dispatch(nowMs: number): void {
    const { session } = this
    // More batches in flight would only be smaller, and each costs every voter a signature.
    while (!session.holdsBack("eventual", nowMs)) {
      const read = session.next(nowMs)
      if (read === undefined) return
      read.atLeast = this.#position
      read.sentMs = nowMs
      session.limit.queued(read.number, nowMs)
      this.#send(read, nowMs)
    }
  }

  #send(read: PendingRead<Call>, nowMs: number): void {
    if (read.requests > 0 || nowMs >= (this.#fastest?.untilMs ?? 0)) this.#fastest = undefined
    read.asked = this.#fastest?.voters ?? this.#log.quorum().replicas
    const { atLeast, payload: envelope, calls } = read
    const bytes = encode(ReadRequest, { _tag: "Read", client: this.#options.client, atLeast, envelope })
    const waitMs = this.#fastest === undefined ? backoffMs(read.requests) : SPARE_VOTER_MS
    read.requests++
    read.requestAtMs = nowMs + waitMs + 3 * this.session.limit.latencyMs
    for (const replica of read.asked)
      if (!read.replied.has(replica)) this.session.emit({ _tag: "SendToReplica", replica, bytes, calls })
  }

  handleVote(received: ReceivedVote, nowMs: number): void {
    const { vote, statement } = received
    const read = this.session.inFlight.get(statement.number)
    if (read === undefined) return
    if (vote.part + 1 >= vote.parts) read.replied.add(vote.replica)
    if (read.isAnsweredBy(statement) && statement.seq >= read.atLeast) read.ballot.add(received, nowMs)
    const [{ decided, statement: agreed }, { needed, replicas }] = [read.ballot, this.#log.quorum()]
    const outcomes = decided && read.outcomesIn(decided)
    if (outcomes !== undefined && agreed !== undefined) {
      this.#seen = Math.max(this.#seen, agreed.seq)
      this.#decidedMs = nowMs
      if (read.replied.size > needed) this.#fastest = undefined
      else if (read.asked.length > needed)
        this.#fastest = { voters: read.ballot.holders, untilMs: nowMs + ASK_ALL_EVERY_MS }
      this.#end(read, (index) => isPostponed(outcomes[index]))
      this.session.emit({ _tag: "Settle", calls: read.calls, outcomes, seq: agreed.seq })
    } else if (read.replied.size === replicas.length) this.#end(read)
    else if (read.replied.size >= needed) {
      this.#fastest = undefined
      read.giveUpAtMs = Math.min(read.giveUpAtMs, nowMs + SPARE_VOTER_MS + this.session.limit.latencyMs)
      if (read.asked.length < replicas.length) this.#send(read, nowMs) // the log may be down
    }
    this.dispatch(nowMs)
  }

  /** Ends a batch, and moves the queries that need the log out of it. */
  #end(read: PendingRead<Call>, needsLog = (_index: number): boolean => true): void {
    const sinceMs = read.deadlineMs - this.#options.limits.deadlineMs
    this.session.end(read)
    for (const [index, call] of read.calls.entries()) {
      if (call === undefined || !needsLog(index)) continue
      this.#log.submit(call, sinceMs)
      read.calls[index] = undefined
    }
  }

  /** Asks all voters again at the next tick, after the connection, the voters or the quorum have changed. */
  restart(nowMs: number): void {
    this.#fastest = undefined
    for (const read of this.session.inFlight.values()) {
      read.replied.clear()
      read.adopt(this.#log.quorum(), nowMs)
    }
  }

  tick(nowMs: number, heardMs: number): void {
    for (const read of this.session.inFlight.values()) {
      // Voters that answer other reads are only busy, and would run these queries again for the log.
      const isUnserved = this.#decidedMs <= read.sentMs && nowMs >= (read.sentMs + read.deadlineMs) / 2
      if (nowMs >= read.deadlineMs) {
        this.session.end(read)
        this.session.abandon(read, overloadedError)
      } else if (isUnserved || nowMs >= read.giveUpAtMs) this.#end(read)
      else if (heardMs >= read.requestAtMs) {
        this.#log.refreshRoster(nowMs)
        this.#send(read, nowMs)
      }
    }
    this.session.expireWaiting(nowMs, overloadedError)
    this.dispatch(nowMs)
  }

  close(nowMs: number): void {
    this.session.close(nowMs)
    for (const read of this.session.inFlight.values()) this.session.abandon(read, clientClosedError)
  }
}

function overloadedError(): Overloaded {
  return new Overloaded(
    "The query's deadline passed while it was queued behind earlier queries",
    "It has changed nothing; retry later, or reduce the number of concurrent calls",
  )
}

/** Throws Malformed. */
function positionIn(token: Uint8Array): number {
  return new ByteReader(token).varint()
}

const tokenWriter = new ByteWriter(16)
