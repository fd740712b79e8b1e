import { CHANNEL_START, type ChannelPosition } from "../../outbox/batch.ts"
import { eventAt, visitEvents } from "../../outbox/event-batch.ts"
import type { EventLog } from "../../outbox/event-log.ts"
import { type EventMark, isAfter, markOf } from "./cursor.ts"
import type { KeyEvent } from "./poll.ts"
import { nearestPositionOf } from "./served.ts"

/** Keys share buckets, so that the index stores no key. */
const BUCKETS = 2 ** 16
/** An upper bound on the number of events in one batch. */
const UNREAD_LIMIT = 2 ** 20
/** Limits the pause that the first subscriber of a long channel causes in each step. */
const STEP_BYTES_MAX = 1024 * 1024

/** Finds one actor's events among those of its class, with two numbers for each event. Not replicated. */
export class KeyIndex {
  readonly #log: EventLog
  readonly #type: string
  /** Each bucket lists its events in order, as pairs of the batch number and `offset * UNREAD_LIMIT + unread`. */
  readonly #buckets = new Map<number, Array<number>>()
  #last: ChannelPosition = CHANNEL_START
  /** The last batch at the previous sweep. The next is due when it is trimmed, so at most half the index is stale. */
  #swept = 0

  constructor(log: EventLog, type: string) {
    this.#log = log
    this.#type = type
  }

  /** The number of the last batch that the index covers. */
  get through(): number {
    return this.#last.number
  }

  get isBehind(): boolean {
    return this.through < this.#log.channelOf(this.#type).last.number
  }

  /**
   * Indexes further batches, and calls `wake` with each event's key before `through` passes it. Calls it without a
   * key if the index starts anew, because batches were replaced, or trimmed before they were indexed.
   */
  advance(wake: (key?: string) => void): void {
    const { trimmed, last } = this.#log.channelOf(this.#type)
    if (nearestPositionOf(this.#log, this.#type, this.through).hash !== this.#last.hash) {
      wake()
      this.#buckets.clear()
      this.#last = trimmed
    }
    for (let room = STEP_BYTES_MAX; room > 0 && this.through < last.number;) {
      const batch = this.#log.batch(this.#type, this.through + 1)
      visitEvents(batch, (key, offset, unread) => {
        const bucket = bucketOf(key)
        if (!this.#buckets.has(bucket)) this.#buckets.set(bucket, [])
        this.#buckets.get(bucket)?.push(batch.number, offset * UNREAD_LIMIT + unread)
        wake(key)
      })
      this.#last = batch
      room -= batch.bytes.length
    }
    if (trimmed.number > this.#swept) this.#sweep(markOf(trimmed))
  }

  /** Yields the actor's kept events after a mark, up to `through`. */
  *eventsOf(key: string, after: EventMark): Generator<KeyEvent> {
    const places = this.#buckets.get(bucketOf(key)) ?? []
    const trimmed = markOf(this.#log.channelOf(this.#type).trimmed)
    for (
      let at = firstAfter(places, isAfter(after, trimmed) ? after : trimmed);
      at < places.length;
      at += 2
    ) {
      const { number, offset, unread } = placeAt(places, at)
      const batch = this.#log.batch(this.#type, number)
      const { key: owner, event, trace } = eventAt(batch, offset)
      if (owner === key) yield { mark: markOf(batch, unread), event, trace }
    }
  }

  #sweep(trimmed: EventMark): void {
    this.#swept = this.through
    for (const [bucket, places] of this.#buckets) {
      places.splice(0, firstAfter(places, trimmed))
      if (places.length === 0) this.#buckets.delete(bucket)
    }
  }
}

/** Returns the bucket of a key, from its FNV-1a hash. */
function bucketOf(key: string): number {
  let hash = 0x811c9dc5
  for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
  return (hash ^ (hash >>> 16)) & (BUCKETS - 1)
}

function firstAfter(places: ReadonlyArray<number>, mark: EventMark): number {
  let [low, high] = [0, places.length / 2]
  while (low < high) {
    const middle = (low + high) >>> 1
    if (isAfter(placeAt(places, 2 * middle), mark)) high = middle
    else low = middle + 1
  }
  return 2 * low
}

function placeAt(places: ReadonlyArray<number>, at: number): Record<"number" | "offset" | "unread", number> {
  const packed = places[at + 1] ?? 0
  return { number: places[at] ?? 0, offset: Math.floor(packed / UNREAD_LIMIT), unread: packed % UNREAD_LIMIT }
}
