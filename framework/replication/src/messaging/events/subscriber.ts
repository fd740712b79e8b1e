import { type ClientId, InvalidArgument, Partition, type ReplicaId, type Roster } from "@lockstep/core"
import {
  cursorPrefixOf,
  type EventMark,
  type EventSelection,
  formatMark,
  logsTagOf,
  parseEventCursor,
} from "./cursor.ts"
import type { ActorEvent } from "../../outbox/event-batch.ts"
import { PartitionReader, type PartitionReaderOptions } from "./partition-reader.ts"
import { encodeEventPoll, type EventReply } from "./poll.ts"
import type { ReaderStart, SubscriptionError } from "./agreement.ts"

export interface EventSubscriberOptions extends Pick<PartitionReaderOptions, "type" | "quorumOf"> {
  /** A cursor, `"oldest"`, or undefined for the end of the events. */
  readonly after?: string | undefined
  readonly client: ClientId
  /** Distinguishes the subscriptions of one client. */
  readonly subscription: number
  /** The id and the latest known roster of each partition's log. */
  readonly logIds: ReadonlyArray<string>
  readonly rosters: ReadonlyArray<Roster>
}

export type SubscriberInput =
  /** A decoded reply that names this subscription. `from` is the replica that its subject names. */
  | { readonly _tag: "Reply"; readonly from: string; readonly reply: EventReply }
  | { readonly _tag: "Roster"; readonly partition: Partition; readonly roster: Roster }
  | { readonly _tag: "Reconnected" }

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
  readonly #prefix: string
  readonly #readers: ReadonlyArray<{ readonly partition: Partition; readonly reader: PartitionReader }>
  /** Each reader's mark as it was last formatted. */
  readonly #formatted: Array<{ readonly mark: EventMark; readonly text: string }> = []
  #start: string | undefined
  /** The reader whose turn it is, so that a busy partition does not starve the others. */
  #turn = 0

  /** Throws InvalidArgument if `after` is not a cursor for these events. */
  constructor(options: EventSubscriberOptions) {
    const { type, logIds, rosters, quorumOf } = options
    const startOf = startsOf(options)
    this.#options = options
    this.#prefix = cursorPrefixOf(options, logIds)
    this.#readers = rosters.map((roster, index) => {
      const partition = Partition(index)
      return {
        partition,
        reader: new PartitionReader({ type, partition, roster, quorumOf, start: startOf(index) }),
      }
    })
  }

  /** The cursor at which the subscription begins. Undefined until every partition has confirmed it. */
  get start(): string | undefined {
    return this.#start
  }

  /** The reason why the subscription ends, once `take()` returns nothing. */
  get error(): SubscriptionError | undefined {
    return this.#readers.find(({ reader }) => reader.error !== undefined)?.reader.error
  }

  /** The monotonic time at which `poll()` next has something to do. */
  get dueMs(): number {
    return Math.min(...this.#active.map(({ reader }) => reader.dueMs))
  }

  handle(input: SubscriberInput): void {
    for (const { partition, reader } of this.#readers)
      if (input._tag === "Reconnected") reader.reconnected()
      else if (input._tag === "Reply" && input.reply.partition === partition)
        reader.receive(input.from, input.reply)
      else if (input._tag === "Roster" && input.partition === partition) reader.follow(input.roster)
    if (this.#readers.every(({ reader }) => reader.mark !== undefined)) this.#start ??= this.#cursor
  }

  /** Returns the next event, or undefined if none has reached a quorum. */
  take(): VotedEvent | undefined {
    const readers = this.#readers
    if (this.#start === undefined) return undefined
    for (let left = readers.length; left > 0; left--) {
      this.#turn = (this.#turn + 1) % readers.length
      const next = readers[this.#turn]?.reader.take()
      if (next !== undefined) return { ...next, cursor: this.#cursor }
    }
    return undefined
  }

  poll(nowMs: number): ReadonlyArray<SubscriberOutput> {
    const { client, subscription, type, logIds } = this.#options
    const outputs: Array<SubscriberOutput> = []
    for (const { partition, reader } of this.#active)
      reader.poll(nowMs, {
        send(replica, poll) {
          const bytes = encodeEventPoll({
            ...poll,
            client,
            subscription,
            type,
            logId: logIds[partition] ?? "",
          })
          outputs.push({ _tag: "Poll", partition, replica, bytes })
        },
        refreshRoster: () => void outputs.push({ _tag: "Refresh", partition }),
      })
    return outputs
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
    return this.#start === undefined
      ? this.#readers.filter(({ reader }) => reader.mark === undefined)
      : this.#readers
  }
}

/** Returns the function that gives each partition's start. Throws InvalidArgument. */
export function startsOf(
  options: EventSelection & Pick<EventSubscriberOptions, "after" | "logIds">,
): (partition: number) => ReaderStart {
  const { type, after, logIds } = options
  if (after === undefined || after === "oldest") return () => after ?? "now"
  const { logsTag, keyTag, marks } = parseEventCursor(after, options)
  const isForeign = logsTag !== logsTagOf(logIds)
  const count = keyTag === "" ? logIds.length : 1
  return (partition) => {
    const mark = marks[keyTag === "" ? partition : 0]
    if (mark !== undefined && marks.length === count) return { ...mark, isForeign }
    throw new InvalidArgument(
      type,
      `the cursor in \`after\` covers ${marks.length} of ${count} partitions. It was cut short, or is from another group`,
    )
  }
}
