import { digest, invariant } from "@lockstep/core"
import { bytes, type Codec, mapCodec, struct, text, varint } from "@lockstep/core/codec"
import { CHANNEL_START, type ChannelPosition, type MessageBatch, positionCodec, readBatch } from "./batch.ts"
import { type ActorEvent, createEventBatches } from "./event-batch.ts"
import type { MessagingLimits } from "./settings.ts"
import type { RowStore, RowTable } from "./row-store.ts"

/** An event as a command has emitted it. */
interface EmittedEvent extends ActorEvent {
  readonly type: string
}

/** The events of one class in one partition. The channel keeps the batches after `trimmed`, up to `last`. */
interface EventChannel {
  readonly type: string
  readonly trimmed: ChannelPosition
  readonly last: ChannelPosition
  /** The size with which the kept batches count towards `eventBytes`. */
  readonly bytes: number
}

/** The batches of one class after `trimmed`, up to `last`. */
interface BatchRange {
  readonly type: string
  readonly trimmed: number
  readonly last: number
}

type Retention = Pick<MessagingLimits, "eventRetentionMs" | "eventBytes">

/** The approximate memory that a batch needs besides its bytes. */
const BATCH_OVERHEAD_BYTES = 400

/**
 * Trimming proceeds in steps of this share of a limit. Between two steps the oldest batch stays the same, so
 * that voters at different positions agree on it, and an idle log needs few ticks.
 */
const TRIM_STEP = 1 / 64

/** The events of a partition: one channel per class, trimmed by retention only. */
export class EventLog {
  /** The batches that stay stored when they are trimmed, because the partition's children may still need them. */
  pinned: ReadonlyArray<BatchRange> = []
  readonly #logId: string
  readonly #channels: RowTable<string, EventChannel>
  readonly #batches: RowTable<string, MessageBatch>
  /** The events of the current entry, by class. */
  readonly #unsealed = new Map<string, Array<ActorEvent>>()
  #revision = 0
  /** Caches the timestamp of the oldest kept batch of any class, which is infinite if there is none. */
  #oldestMs: number | undefined

  constructor(store: RowStore, logId: string) {
    const changed = (): void => {
      this.#revision++
      this.#oldestMs = undefined
    }
    this.#logId = logId
    this.#channels = store.named("e", channelCodec, { added: changed, removed: changed })
    this.#batches = store.named("v", keptBatchCodec)
  }

  /** Grows whenever a channel changes. Not replicated. */
  get revision(): number {
    return this.#revision
  }

  /** The channels of the classes that have emitted an event. */
  all(): Iterable<EventChannel> {
    return this.#channels.values()
  }

  channelOf(type: string): EventChannel {
    return this.#channels.get(type) ?? { type, trimmed: CHANNEL_START, last: CHANNEL_START, bytes: 0 }
  }

  /** Returns a batch that the channel keeps. */
  batch(type: string, number: number): MessageBatch {
    const batch = this.#batches.get(batchKeyOf(type, number))
    invariant(batch !== undefined, "an event channel keeps every batch after the trimmed ones")
    return batch
  }

  /** Returns the time from which `seal()` would trim by age. Undefined if no event is kept. */
  trimDueMs({ eventRetentionMs }: Retention): number | undefined {
    if (this.#channels.size === 0) return undefined
    this.#oldestMs ??= Math.min(...Array.from(this.#channels.unordered(), (one) => this.#oldestMsOf(one)))
    const dueMs = this.#oldestMs + eventRetentionMs + Math.floor(eventRetentionMs * TRIM_STEP)
    return dueMs <= Number.MAX_SAFE_INTEGER ? dueMs : undefined
  }

  /** Deletes the pinned batches that have been trimmed. */
  deleteTrimmedPins(): void {
    for (const { type, trimmed, last } of this.pinned)
      for (let number = Math.min(last, this.channelOf(type).trimmed.number); number > trimmed; number--)
        this.#batches.delete(batchKeyOf(type, number))
  }

  push(event: EmittedEvent): void {
    const unsealed = this.#unsealed.get(event.type)
    if (unsealed === undefined) this.#unsealed.set(event.type, [event])
    else unsealed.push(event)
  }

  /** Turns the events of the current entry into batches, and trims the channels. */
  seal(nowMs: number, limits: Retention): void {
    if (this.#unsealed.size > 0) {
      for (const [type, events] of this.#unsealed) this.#append(this.channelOf(type), events, nowMs)
      this.#unsealed.clear()
    }
    if (this.#channels.size === 0) return
    const isDue = nowMs >= (this.trimDueMs(limits) ?? Number.POSITIVE_INFINITY)
    const expiredMs = isDue ? nowMs - limits.eventRetentionMs : Number.NEGATIVE_INFINITY
    for (const channel of this.#channels.unordered())
      if (channel.bytes > limits.eventBytes)
        this.#trim(channel, { expiredMs, bytesMax: limits.eventBytes * (1 - TRIM_STEP) })
      else if (isDue) this.#trim(channel, { expiredMs, bytesMax: limits.eventBytes })
  }

  #append(channel: EventChannel, events: ReadonlyArray<ActorEvent>, nowMs: number): void {
    const { type } = channel
    let { last, bytes: size } = channel
    // The chain starts from the log's id, so a recreated group cannot repeat the hashes of its predecessor.
    if (last.number === 0) last = { ...last, hash: digest(`${this.#logId}\0${type}`) }
    for (const batch of createEventBatches(last, nowMs, events)) {
      this.#batches.set(batchKeyOf(type, batch.number), batch)
      size += sizeOf(batch)
      last = positionOf(batch)
    }
    this.#channels.set(type, { ...channel, last, bytes: size })
  }

  #trim(channel: EventChannel, bounds: { readonly expiredMs: number; readonly bytesMax: number }): void {
    const { type, last } = channel
    const lastPinned = this.pinned.find((range) => range.type === type)?.last ?? 0
    let { trimmed, bytes: size } = channel
    while (trimmed.number < last.number) {
      const batch = this.batch(type, trimmed.number + 1)
      if (size <= bounds.bytesMax && millisecondsOf(batch) > bounds.expiredMs) break
      if (batch.number > lastPinned) this.#batches.delete(batchKeyOf(type, batch.number))
      size -= sizeOf(batch)
      trimmed = positionOf(batch)
    }
    if (trimmed !== channel.trimmed) this.#channels.set(type, { ...channel, trimmed, bytes: size })
  }

  #oldestMsOf({ type, trimmed, last }: EventChannel): number {
    if (trimmed.number === last.number) return Number.POSITIVE_INFINITY
    return millisecondsOf(this.batch(type, trimmed.number + 1))
  }
}

/** Whether the key of an outbox row is that of a batch of events. */
export function isEventBatchKey(rowKey: string): boolean {
  return rowKey.startsWith("v")
}

export function parseEventBatchKey(rowKey: string): { readonly type: string; readonly number: number } {
  const end = rowKey.lastIndexOf(":")
  return { type: rowKey.slice(1, end), number: Number(rowKey.slice(end + 1)) }
}

function batchKeyOf(type: string, number: number): string {
  return `${type}:${number}`
}

function sizeOf(batch: MessageBatch): number {
  return batch.bytes.length + BATCH_OVERHEAD_BYTES
}

function millisecondsOf({ timeUs }: ChannelPosition): number {
  return Math.floor(timeUs / 1000)
}

function positionOf({ number, hash, timeUs }: ChannelPosition): ChannelPosition {
  return { number, hash, timeUs }
}

const channelCodec: Codec<EventChannel> = struct({
  type: text,
  trimmed: positionCodec,
  last: positionCodec,
  bytes: varint,
})

const keptBatchCodec: Codec<MessageBatch> = mapCodec(bytes, {
  toWire: (batch: MessageBatch) => batch.bytes,
  fromWire: readBatch,
})
