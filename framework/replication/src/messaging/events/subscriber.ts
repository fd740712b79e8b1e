import {
  type ClientId,
  InvalidArgument,
  Partition,
  type Partitioning,
  partitionOf,
  type ReplicaId,
  type Roster,
} from "@lockstep/core"
import {
  countOfCursor,
  cursorPrefixOf,
  type EventMark,
  type EventSelection,
  formatMark,
  type KnownLogs,
  parseEventCursor,
} from "./cursor.ts"
import { CursorDiverged } from "./errors.ts"
import type { ActorEvent } from "../../outbox/event-batch.ts"
import { PartitionReader, type PartitionReaderOptions } from "./partition-reader.ts"
import { encodeEventPoll, type EventReply } from "./poll.ts"
import { type ReaderStart, statedCountOf, type SubscriptionError } from "./agreement.ts"

/** A group's partitions, with the latest known roster of each. */
export interface KnownPartitions extends KnownLogs {
  readonly rosters: ReadonlyArray<Roster>
}

export interface EventSubscriberOptions
  extends Pick<PartitionReaderOptions, "type" | "quorumOf">, KnownPartitions {
  /** A cursor, `"oldest"`, or undefined for the end of the events. */
  readonly after?: string | undefined
  readonly client: ClientId
  /** Distinguishes the subscriptions of one client. */
  readonly subscription: number
}

export type SubscriberInput =
  /** A decoded reply that names this subscription. `from` is the replica that its subject names. */
  | { readonly _tag: "Reply"; readonly from: string; readonly reply: EventReply }
  | { readonly _tag: "Roster"; readonly partition: Partition; readonly roster: Roster }
  | { readonly _tag: "Reconnected" }
  /** The result of some subscription's `Expand`. */
  | { readonly _tag: "Expanded"; readonly known: KnownPartitions }

export type SubscriberOutput =
  /** Send a poll to a replica's `EventServer`. It may be lost. */
  | {
      readonly _tag: "Poll"
      readonly partition: Partition
      readonly replica: ReplicaId
      readonly bytes: Uint8Array
    }
  /** Read the partition's roster from its stream's metadata, and report `Roster`. A failure needs no report. */
  | { readonly _tag: "Refresh"; readonly partition: Partition }
  /**
   * A quorum of this partition says that the group has split. Read the logs of all the stated partitions, and report
   * `Expanded` with `hasSplit`, even if none is new. A failure needs no report.
   */
  | { readonly _tag: "Expand"; readonly partition: Partition; readonly stated: Partitioning }

/** An event that a quorum has sent, with the cursor that resumes after it. */
export interface VotedEvent extends ActorEvent {
  readonly cursor: string
}

/**
 * The protocol of one subscription without a key, over all partitions of a group. It needs only the name of the class.
 *
 * Call `take()` until it returns nothing, and then `poll()`: after each input, and at `dueMs`. A subscriber that
 * is not polled asks for nothing, so a slow consumer holds at most one reply from each voter.
 */
export class EventSubscriber {
  readonly #options: EventSubscriberOptions
  readonly #readers: Array<{ readonly partition: Partition; readonly reader: PartitionReader }> = []
  #known: KnownPartitions
  #prefix = ""
  readonly #starts: Starts
  /** Each reader's mark as it was last formatted. */
  readonly #formatted: Array<{ readonly mark: EventMark; readonly text: string }> = []
  #start: string | undefined
  #error: CursorDiverged | undefined
  /** The reader whose turn it is, so that a busy partition does not starve the others. */
  #turn = 0

  /** Throws InvalidArgument if `after` is not a cursor for these events. */
  constructor(options: EventSubscriberOptions) {
    this.#options = this.#known = options
    this.#starts = startsOf(options, options)
    this.#addReaders()
  }

  /** The cursor at which the subscription begins. Undefined until every partition has confirmed it. */
  get start(): string | undefined {
    return this.#start
  }

  /** The reason why the subscription ends, once `take()` returns nothing. */
  get error(): SubscriptionError | undefined {
    return this.#readers.find(({ reader }) => reader.error !== undefined)?.reader.error ?? this.#error
  }

  /** The monotonic time at which `poll()` next has something to do. */
  get dueMs(): number {
    return Math.min(...this.#active.map(({ reader }) => reader.dueMs))
  }

  handle(input: SubscriberInput): void {
    if (input._tag === "Expanded") this.#expand(input.known)
    for (const { partition, reader } of this.#readers)
      if (input._tag === "Reconnected") reader.reconnected()
      else if (input._tag === "Reply" && input.reply.partition === partition)
        reader.receive(input.from, input.reply)
      else if (input._tag === "Roster" && input.partition === partition) reader.follow(input.roster)
    if (this.#start === undefined && this.#readers.every(({ reader }) => reader.mark !== undefined))
      this.#begin()
  }

  /** Returns the next event, or undefined if none has reached a quorum. */
  take(): VotedEvent | undefined {
    const readers = this.#readers
    if (this.#start === undefined) return undefined
    for (let left = readers.length; left > 0; left--) {
      this.#turn = (this.#turn + 1) % readers.length
      const next = this.#takeFrom(this.#turn)
      if (next !== undefined) return { ...next, cursor: this.#cursor }
    }
    return undefined
  }

  poll(nowMs: number): ReadonlyArray<SubscriberOutput> {
    const [{ client, subscription, type }, { logIds }] = [this.#options, this.#known]
    const statedCount = statedCountOf(this.#known)
    const outputs: Array<SubscriberOutput> = []
    for (const { partition, reader } of this.#active)
      reader.poll(nowMs, {
        statedCount,
        send(replica, poll) {
          const bytes = encodeEventPoll({
            ...poll,
            client,
            subscription,
            type,
            logId: logIds[partition] ?? "",
            partitions: statedCount,
          })
          outputs.push({ _tag: "Poll", partition, replica, bytes })
        },
        refreshRoster: () => void outputs.push({ _tag: "Refresh", partition }),
        expand: (stated) => void outputs.push({ _tag: "Expand", partition, stated }),
      })
    return outputs
  }

  /** No replica has served anything that follows its split from the known count, so each child begins at its parent's mark. */
  #expand(known: KnownPartitions): void {
    if (known.logIds.length <= (statedCountOf(this.#known) ?? 0)) return
    this.#known = known
    for (const { reader } of this.#readers) reader.reconnected()
    this.#addReaders()
  }

  #addReaders(): void {
    const [{ type, quorumOf }, parents] = [this.#options, [...this.#readers]]
    this.#prefix = cursorPrefixOf({ type }, this.#known)
    for (const [index, roster] of this.#known.rosters.entries()) {
      if (index < parents.length) continue
      const partition = Partition(index)
      const parent = this.#start === undefined ? undefined : parents[index % parents.length]?.reader
      const reader =
        parent?.childAt({ partition, roster }) ??
        new PartitionReader({ type, partition, roster, quorumOf, start: this.#starts.at(index) })
      this.#readers.push({ partition, reader })
    }
  }

  /** A cursor may know more partitions than the voters that have answered. They lag, unless the logs were restored. */
  #begin(): void {
    const [{ count, isForeign }, { length }] = [this.#starts, this.#readers]
    if (length % count === 0) this.#start = this.#cursor
    else if (isForeign) this.#error = new CursorDiverged({ type: this.#options.type, partition: count - 1 })
  }

  /** The events from before a split are in the parent and in each child. Only the actor's owner delivers them. */
  #takeFrom(partition: number): ActorEvent | undefined {
    for (;;) {
      const next = this.#readers[partition]?.reader.take()
      if (next === undefined || this.#known.hasSplit !== true) return next
      const partitioning = { partitions: this.#readers.length, tags: this.#known.tags }
      if (partitionOf({ type: this.#options.type, key: next.key }, partitioning) === partition) return next
    }
  }

  get #cursor(): string {
    for (const [index, { reader }] of this.#readers.entries()) {
      const { mark } = reader
      if (mark !== undefined && mark !== this.#formatted[index]?.mark)
        this.#formatted[index] = { mark, text: formatMark(mark) }
    }
    return this.#prefix + this.#formatted.map(({ text }) => text).join(",")
  }

  /** No reader goes beyond its start until all have found theirs, because each cursor names all partitions. */
  get #active(): ReadonlyArray<{ readonly partition: Partition; readonly reader: PartitionReader }> {
    if (this.error !== undefined) return []
    if (this.#start !== undefined) return this.#readers
    const locating = this.#readers.filter(({ reader }) => reader.mark === undefined)
    // If all have found it, the cursor knows of a split. Partition 0 is the first to report one.
    return locating.length > 0 ? locating : this.#readers.slice(0, 1)
  }
}

/** The places at which a subscription's readers begin. */
interface Starts {
  /** The number of marks in the cursor. It is 1 without a cursor. */
  readonly count: number
  readonly isForeign: boolean
  /** Takes a partition under any multiple of `count`. */
  readonly at: (partition: number) => ReaderStart
}

/** Throws InvalidArgument if `after` is not a cursor for these events. */
export function startsOf(
  selection: EventSelection & Pick<EventSubscriberOptions, "after">,
  { logIds }: KnownLogs,
): Starts {
  const { type, after } = selection
  if (after === undefined || after === "oldest")
    return { count: 1, isForeign: false, at: () => after ?? "now" }
  const cursor = parseEventCursor(after, selection)
  const [{ keyTag, partitions, marks }, madeUnder] = [cursor, countOfCursor(cursor, logIds)]
  const [count, isForeign] = [marks.length, madeUnder === undefined]
  const isComplete = isForeign ? logIds.length % count === 0 : madeUnder === count
  if (keyTag === "" && partitions === undefined && !isComplete)
    throw new InvalidArgument(
      type,
      `the cursor in \`after\` covers ${count} of ${madeUnder ?? logIds.length} partitions. It was cut short, or is from another group`,
    )
  const at = (partition: number): ReaderStart => ({ ...(marks[partition % count] as EventMark), isForeign }) // the index is in bounds
  return { count, isForeign, at }
}
