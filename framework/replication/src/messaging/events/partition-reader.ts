import {
  type Partition,
  type Partitioning,
  type ReplicaId,
  type Roster,
  unlessMalformed,
} from "@lockstep/core"
import { RosterRefreshBackoff } from "../../client/roster-refresh-backoff.ts"
import { type ChannelPosition, type MessageBatch, readBatch } from "../../outbox/batch.ts"
import { contradicts, type EventMark, lastReadOf, markOf } from "./cursor.ts"
import { CursorDiverged, CursorExpired } from "./errors.ts"
import { type ActorEvent, eventsOf } from "../../outbox/event-batch.ts"
import { type EventPoll, type EventReply, POLL_HOLD_MS } from "./poll.ts"
import {
  agreedOf,
  agreedPositionOf,
  agreedSplitOf,
  LATEST,
  numberToLocate,
  type ReaderStart,
  refusalErrorOf,
  startMarkOf,
  type SubscriptionError,
} from "./agreement.ts"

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
  /** The number of partitions that the polls state. */
  readonly statedCount: number | undefined
  send(voter: ReplicaId, poll: Pick<EventPoll, "_tag" | "number">): void
  refreshRoster(): void
  expand(stated: Partitioning): void
}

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
  readonly #expansions = new RosterRefreshBackoff()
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

  /**
   * Returns the reader of a partition that has taken actors from this one. The mark precedes the split, so it is also
   * a place in the child's copy of the events.
   */
  childAt(child: Pick<PartitionReaderOptions, "partition" | "roster">): PartitionReader {
    const [mark, { start }] = [this.#mark, this.#options]
    const isAtStart = mark === undefined || (start === "oldest" && !this.#hasRead)
    const reader = new PartitionReader({
      ...this.#options,
      ...child,
      start: isAtStart ? start : { ...mark, isForeign: false },
    })
    reader.#mark = mark
    return reader
  }

  /** Forgets the polls in flight, because their replies may be lost. */
  reconnected(): void {
    for (const state of this.#voters.values()) state.sent = undefined
    this.#expansions.reset()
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
    const replies = voters.flatMap((voter) => this.#stateOf(voter).reply ?? [])
    const stated = agreedSplitOf(replies, this.#quorum, port.statedCount)
    if (stated !== undefined && this.#expansions.tryRefresh(nowMs)) port.expand(stated)
    for (const voter of voters) {
      const state = this.#stateOf(voter)
      if (nowMs < this.#dueMsOf(state)) continue
      if (state.sent?.isAnswered === false) {
        if (state.reply !== undefined || replies.length < this.#quorum) this.#suspectsRoster = true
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
    if (accepted !== undefined) return lastReadOf(accepted)
    const heads = this.#roster.voters.flatMap((voter) => this.#stateOf(voter).firstHead ?? [])
    return numberToLocate(start, heads, this.#quorum)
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
    const refusal = refusalErrorOf(type, replies, quorum)
    if (refusal !== undefined) return void (this.#error ??= refusal)
    const positions = replies.flatMap((reply) => (reply._tag === "Batches" ? reply.position : []))
    if (this.#accepted === undefined) {
      const agreed = agreedPositionOf(positions, quorum)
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
    const mark = startMarkOf(this.#options, position)
    if (mark instanceof Error) return void (this.#error = mark)
    this.#mark = this.#accepted = mark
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
    const oldest = agreedPositionOf(trimmed, quorum)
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
