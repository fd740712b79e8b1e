import { digest } from "@lockstep/core"
import { bytes, decode, encode, hexDigest, list, struct, text, varint } from "@lockstep/core/codec"
import { BATCH_BYTES_MAX, type ChannelPosition, type MessageBatch } from "./batch.ts"

/** One event of a class. */
export interface ActorEvent {
  /** The key of the actor that has emitted it. */
  readonly key: string
  /** The event in canonical encoding. */
  readonly event: Uint8Array
  /** The traceparent of the call that led to the event. Empty if that call had none. */
  readonly trace: string
}

/** A batch of events has the header of a batch of messages, so `readBatch()` reads both. */
const batchCodec = struct({
  number: varint,
  previous: hexDigest,
  timeUs: varint,
  events: list(struct({ key: text, event: bytes, trace: text })),
})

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
