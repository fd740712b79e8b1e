import { ByteReader, digest } from "@lockstep/core"
import { bytes, decode, encode, hexDigest, list, struct, text, varint } from "@lockstep/core/codec"
import { BATCH_BYTES_MAX, type ChannelPosition, type MessageBatch } from "./batch.ts"

/** One event of a class. */
export interface ActorEvent {
  /** The key of the actor that has emitted it. */
  readonly key: string
  /** The event in canonical encoding. */
  readonly event: Uint8Array
  /** The trace context of the command, as `eventTraceOf` writes it. Empty if it had none. */
  readonly trace: string
}

/** A batch of events has the header of a batch of messages, so `readBatch()` reads both. */
const header = { number: varint, previous: hexDigest, timeUs: varint }
const eventCodec = struct({ key: text, event: bytes, trace: text })
const batchCodec = struct({ ...header, events: list(eventCodec) })
const prefixCodec = struct({ ...header, count: varint })

/** Creates the batches that follow `last`, split by size. */
export function createEventBatches(
  last: ChannelPosition,
  nowMs: number,
  all: ReadonlyArray<ActorEvent>,
): ReadonlyArray<MessageBatch> {
  const batches: Array<MessageBatch> = []
  for (const events of splitBySize(all)) {
    const before = batches.at(-1) ?? last
    const [number, previous] = [before.number + 1, before.hash]
    const timeUs = Math.max(before.timeUs + 1, Math.floor(nowMs) * 1000)
    // Copied, because a slice of the shared pool would retain the whole pool for days.
    const encoded = new Uint8Array(encode(batchCodec, { number, previous, timeUs, events }))
    batches.push({ number, previous, timeUs, bytes: encoded, hash: digest(encoded) })
  }
  return batches
}

/** Decodes a batch's events. Throws Malformed. */
export function eventsOf(batch: MessageBatch): ReadonlyArray<ActorEvent> {
  return decode(batchCodec, batch.bytes).events
}

/** Visits each event with its offset in the batch, and the number of events that follow it. */
export function visitEvents(
  batch: MessageBatch,
  visit: (key: string, offset: number, unread: number) => void,
): void {
  const reader = new ByteReader(batch.bytes)
  for (let unread = prefixCodec.read(reader).count - 1; unread >= 0; unread--) {
    const offset = reader.position
    visit(eventCodec.read(reader).key, offset, unread)
  }
}

/** Decodes the event at an offset that `visitEvents()` has reported. */
export function eventAt(batch: MessageBatch, offset: number): ActorEvent {
  return eventCodec.read(new ByteReader(batch.bytes, offset))
}

function splitBySize(events: ReadonlyArray<ActorEvent>): ReadonlyArray<ReadonlyArray<ActorEvent>> {
  const parts: Array<Array<ActorEvent>> = []
  let room = 0
  for (const one of events) {
    // A character takes at most three bytes.
    const size = LENGTH_BYTES_MAX + 3 * (one.key.length + one.trace.length) + one.event.length
    if (size > room) {
      parts.push([])
      room = BATCH_BYTES_MAX
    }
    parts.at(-1)?.push(one)
    room -= size
  }
  return parts
}

const LENGTH_BYTES_MAX = 8
