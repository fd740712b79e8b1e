import {
  Forbidden,
  InvalidArgument,
  type Partition,
  type ReplicaId,
  type Roster,
  unlessMalformed,
} from "@lockstep/core"
import { RosterRefreshBackoff } from "../../client/roster-refresh-backoff.ts"
import { type ChannelPosition, type MessageBatch, readBatch } from "../../outbox/batch.ts"
import { type EventMark, markOf } from "./cursor.ts"
import { CursorDiverged, CursorExpired } from "./errors.ts"
import { type ActorEvent, eventsOf } from "../../outbox/event-batch.ts"
import { type EventPoll, type EventReply, POLL_HOLD_MS } from "./poll.ts"

/** The place at which a reader begins. A mark `isForeign` if it was made in another log, as before a restore. */
export type ReaderStart = "now" | "oldest" | (EventMark & { readonly isForeign: boolean })

export interface PartitionReaderOptions {
  readonly type: string
  readonly partition: Partition
  readonly start: ReaderStart
  readonly roster: Roster
  /** Returns the number of these voters that must say the same: f+1. */
  readonly quorumOf: (voters: ReadonlyArray<ReplicaId>) => number
}

/** The actions that a reader asks for. */
interface ReaderPort {
  send(voter: ReplicaId, poll: Pick<EventPoll, "_tag" | "number">): void
  refreshRoster(): void
}

export type SubscriptionError = CursorExpired | CursorDiverged | Forbidden | InvalidArgument

/** The exchange with one voter. */
interface VoterState {
  /** The last poll, and whether its reply has arrived. */
  sent: { readonly number: number; readonly atMs: number; isAnswered: boolean } | undefined
  reply: EventReply | undefined
  /** The batches of `reply`. */
  batches: ReadonlyArray<MessageBatch>
  /** The number of the voter's last batch when it first answered. */
  firstHead: number | undefined
}

const LATEST = Number.MAX_SAFE_INTEGER
/** The shortest interval between two polls that ask a voter for the same. */
const REPEAT_MS = 100
const LOCATE_TIMEOUT_MS = 500
const READ_TIMEOUT_MS = POLL_HOLD_MS + 1000

/**
 * Reads one class's events from one partition. The reader believes only what a quorum of current voters says,
 * at least one of which is correct. It first locates its start, and then reads batch by batch.
 */
export class PartitionReader {
  readonly #options: PartitionReaderOptions
  readonly #voters = new Map<string, VoterState>()
  readonly #refreshes = new RosterRefreshBackoff()
  #roster: Roster
  #suspectsRoster = false
  /** The place after the last event that was taken. Undefined until the start is located. */
  #mark: EventMark | undefined
  /** The place after the last batch that was accepted. */
  #accepted: EventMark | undefined
  /** The accepted batches with events that have not been taken. */
  readonly #queue: Array<{ readonly batch: MessageBatch; readonly events: ReadonlyArray<ActorEvent> }> = []
  #hasRead = false
  #error: SubscriptionError | undefined

  constructor(options: PartitionReaderOptions) {
    this.#options = options
    this.#roster = options.roster
  }

  get mark(): EventMark | undefined {
    return this.#mark
  }

  /** The reason why no further batch will be accepted. */
  get error(): SubscriptionError | undefined {
    return this.#error
  }

  /** The time at which `poll()` next has something to do. */
  get dueMs(): number {
    return Math.min(...this.#roster.voters.map((voter) => this.#dueMsOf(this.#stateOf(voter))))
  }

  /** Returns the next event that a quorum has sent, and moves `mark` past it. */
  take(): ActorEvent | undefined {
    const [first, mark] = [this.#queue[0], this.#mark]
    if (first === undefined || mark === undefined) return undefined
    const { batch, events } = first
    const unread = mark.number === batch.number ? mark.unread : events.length
    this.#mark = markOf(batch, unread - 1)
    if (unread === 1) this.#queue.shift()
    return events[events.length - unread]
  }

  follow(roster: Roster): void {
    if (roster.epoch <= this.#roster.epoch) return
    this.#roster = roster
    this.#refreshes.reset()
    this.#decide()
  }

  /** Forgets the polls in flight, because their replies may be lost. */
  reconnected(): void {
    for (const state of this.#voters.values()) state.sent = undefined
  }

  receive(from: string, reply: EventReply): void {
    const state = this.#voters.get(from)
    if (state === undefined || this.#error !== undefined) return
    if (reply.epoch > this.#roster.epoch) this.#suspectsRoster = true
    // An answer about a later position is left over from locating, and would look like a trimmed channel.
    if (reply._tag === "Batches" && reply.asked > (this.#accepted ? this.#wanted : LATEST)) return
    const batches = reply._tag === "Batches" ? unlessMalformed(() => reply.batches.map(readBatch)) : []
    if (batches === undefined) return
    state.batches = batches
    state.reply = reply
    if (reply._tag === "Batches") state.firstHead ??= reply.position.number
    if (state.sent !== undefined && (reply._tag !== "Batches" || reply.asked === state.sent.number))
      state.sent.isAnswered = true
    this.#decide()
  }

  /** Sends the polls that are due. */
  poll(nowMs: number, port: ReaderPort): void {
    if (this.#error !== undefined) return
    const [{ voters }, number] = [this.#roster, this.#wanted]
    const answering = voters.filter((voter) => this.#stateOf(voter).reply !== undefined).length
    for (const voter of voters) {
      const state = this.#stateOf(voter)
      if (nowMs < this.#dueMsOf(state)) continue
      if (state.sent?.isAnswered === false) {
        if (state.reply !== undefined || answering < this.#quorum) this.#suspectsRoster = true
        state.reply = undefined
      }
      state.sent = { number, atMs: nowMs, isAnswered: false }
      port.send(voter, { _tag: this.#accepted === undefined ? "Locate" : "Read", number })
    }
    if (this.#suspectsRoster && this.#refreshes.tryRefresh(nowMs)) {
      this.#suspectsRoster = false
      port.refreshRoster()
    }
  }

  get #quorum(): number {
    return this.#options.quorumOf(this.#roster.voters)
  }

  /** The number that the next poll asks about. */
  get #wanted(): number {
    const [accepted, { start }] = [this.#accepted, this.#options]
    if (accepted !== undefined) return accepted.unread > 0 ? accepted.number - 1 : accepted.number
    if (start !== "now") return start === "oldest" ? 0 : start.number
    // Voters under load seldom have the same last batch. The (f+1)th lowest is not older than that of every
    // correct voter, and a liar's number drops out once all correct voters have answered.
    const heads = this.#roster.voters.flatMap((voter) => this.#stateOf(voter).firstHead ?? [])
    return heads.toSorted((a, b) => a - b)[this.#quorum - 1] ?? LATEST
  }

  #dueMsOf({ sent, batches }: VoterState): number {
    if (sent === undefined) return Number.NEGATIVE_INFINITY
    const wanted = this.#wanted
    const hasOffer = (batches.at(-1)?.number ?? 0) > wanted
    if (!sent.isAnswered || hasOffer)
      return sent.atMs + (this.#accepted === undefined ? LOCATE_TIMEOUT_MS : READ_TIMEOUT_MS)
    return sent.number === wanted ? sent.atMs + REPEAT_MS : sent.atMs
  }

  #decide(): void {
    const [{ type }, quorum] = [this.#options, this.#quorum]
    const states = this.#roster.voters.map((voter) => this.#stateOf(voter))
    const replies = states.flatMap(({ reply }) => reply ?? [])
    const refusals = replies.filter((reply) => reply._tag !== "Batches")
    const refusal = agreedOf(refusals, quorum, (reply) => ("detail" in reply ? reply.detail : undefined))
    if (refusal !== undefined) return void (this.#error ??= refusalErrorOf(type, refusal))
    const positions = replies.flatMap((reply) => (reply._tag === "Batches" ? reply.position : []))
    if (this.#accepted === undefined) {
      const agreed = agreedOf(positions, quorum, ({ number, timeUs, hash }) => `${number} ${timeUs} ${hash}`)
      return agreed && this.#begin(agreed)
    }
    while (this.#error === undefined) {
      const next = this.#wanted + 1
      const copies = states.flatMap(({ batches }) => batches[next - (batches[0]?.number ?? 0)] ?? [])
      const batch = agreedOf(copies, quorum, ({ hash }) => hash)
      if (batch?.number !== next) break
      this.#accept(batch, this.#accepted)
    }
    this.#judge(positions, this.#accepted)
  }

  /** Starts to read, given the quorum's position for the start. */
  #begin(position: ChannelPosition): void {
    const { start } = this.#options
    if (typeof start !== "string") {
      // A restored log starts with all the history that has survived, so a voter cannot merely lag.
      const isLost = start.isForeign && position.number < start.number
      if (isLost || contradicts(position, start))
        return void (this.#error = new CursorDiverged(this.#options))
      if (position.number > start.number) return void (this.#error = new CursorExpired(this.#options))
    }
    this.#mark = this.#accepted = typeof start === "string" ? markOf(position) : start
    for (const state of this.#voters.values()) {
      state.sent = state.reply = undefined
      state.batches = []
    }
  }

  #accept(batch: MessageBatch, before: EventMark): void {
    const events = eventsOf(batch)
    const isContinued =
      before.unread > 0
        ? batch.hash.startsWith(before.hash) && before.unread <= events.length
        : batch.previous.startsWith(before.hash) || before.number === 0
    if (!isContinued) return void (this.#error = new CursorDiverged(this.#options))
    this.#queue.push({ batch, events })
    this.#accepted = markOf(batch)
    this.#hasRead = true
  }

  /** Ends the subscription if a quorum's positions show that the next batch will never come. */
  #judge(positions: ReadonlyArray<ChannelPosition>, accepted: EventMark): void {
    const [wanted, quorum] = [this.#wanted, this.#quorum]
    if (positions.filter((position) => contradicts(position, accepted)).length >= quorum)
      this.#error ??= new CursorDiverged(this.#options)
    const trimmed = positions.filter(({ number }) => number > wanted)
    if (trimmed.length < quorum) return
    if (this.#options.start !== "oldest" || this.#hasRead)
      return void (this.#error ??= new CursorExpired(this.#options))
    // The oldest batch was trimmed before it could be read.
    const oldest = agreedOf(trimmed, quorum, ({ number, timeUs, hash }) => `${number} ${timeUs} ${hash}`)
    if (oldest !== undefined) this.#begin(oldest)
  }

  #stateOf(voter: ReplicaId): VoterState {
    let state = this.#voters.get(voter)
    if (state === undefined)
      this.#voters.set(
        voter,
        (state = { sent: undefined, reply: undefined, batches: [], firstHead: undefined }),
      )
    return state
  }
}

/** Returns a value that `quorum` voters have stated, given at most one value from each. */
function agreedOf<Value>(
  values: ReadonlyArray<Value>,
  quorum: number,
  identify: (value: Value) => string | undefined,
): Value | undefined {
  const ids = values.map(identify)
  return values.find((_, index) => ids.filter((id) => id === ids[index]).length >= quorum)
}

/** Whether a position and a mark cannot be in one history. Timestamps grow with the numbers of the batches. */
function contradicts(position: ChannelPosition, mark: EventMark): boolean {
  if (position.number === mark.number) return !position.hash.startsWith(mark.hash)
  return position.number < mark.number && position.timeUs >= mark.timeUs
}

function refusalErrorOf(type: string, refusal: EventReply): SubscriptionError {
  if (refusal._tag === "Forbidden") return new Forbidden(`the events of ${type}`, refusal.detail)
  return new InvalidArgument(
    type,
    "the group's replicas host no class of this name with `messaging: true`, so there are no events to read",
  )
}
