import { ByteReader, type Digest, digest, Malformed, ownBytes, unlessMalformed } from "@lockstep/core"
import { type Codec, decode, encode, hexDigest, list, struct, varint } from "@lockstep/core/codec"
import { type Message, messageCodec, needsWireForm } from "./message.ts"

/** A place in a channel: just after the batch with this number. */
export interface ChannelPosition {
  /** Batches are numbered from 1, so 0 is the start of the channel. */
  readonly number: number
  /** The batch's digest, which covers all earlier batches. */
  readonly hash: Digest
  /** The batch's timestamp in microseconds. It grows with every batch of a channel. */
  readonly timeUs: number
}

/** The cursor of a channel that has delivered nothing. */
export const CHANNEL_START: ChannelPosition = { number: 0, hash: digest(""), timeUs: 0 }

export const positionCodec: Codec<ChannelPosition> = struct({
  number: varint,
  hash: hexDigest,
  timeUs: varint,
})

/** Messages that one log entry or record has put into one channel. */
export interface MessageBatch extends ChannelPosition {
  /** The hash of the batch before. In the first batch, a digest of the sender's log id. */
  readonly previous: Digest
  /** The encoded batch, of which `hash` is the digest. */
  readonly bytes: Uint8Array
}

/** Maximum size of the messages of one batch. */
export const BATCH_BYTES_MAX = 128 * 1024

/** Maximum size of the batches in one NATS message or log entry. */
export const PACKET_BYTES_MAX = 192 * 1024

/** The smallest `maxEntryBytes` with which a log can hold every packet. */
export const MESSAGING_ENTRY_BYTES_MIN = 256 * 1024

/** Maximum size of the batches that a channel sends ahead of its acknowledgements. */
export const WINDOW_BYTES_MAX = 4 * 1024 * 1024

const header = { number: varint, previous: hexDigest, timeUs: varint }
const headerCodec = struct(header)
const batchCodec = struct({ ...header, messages: list(messageCodec) })

/** Creates the batch that follows `last`. */
export function createBatch(
  last: ChannelPosition,
  nowMs: number,
  messages: ReadonlyArray<Message>,
): MessageBatch {
  const [number, previous] = [last.number + 1, last.hash]
  const timeUs = Math.max(last.timeUs + 1, Math.floor(nowMs) * 1000)
  const bytes = ownBytes(encode(batchCodec, { number, previous, timeUs, messages }))
  return { number, previous, timeUs, bytes, hash: digest(bytes) }
}

/** Decodes a batch's header, and computes its hash. Throws Malformed. */
export function readBatch(bytes: Uint8Array): MessageBatch {
  if (bytes.length > PACKET_BYTES_MAX) throw new Malformed("a batch of messages is too large")
  const { number, previous, timeUs } = headerCodec.read(new ByteReader(bytes))
  return { number, previous, timeUs, bytes, hash: digest(bytes) }
}

/** Returns an encoded batch's number, without the cost of its hash. Throws Malformed. */
export function batchNumberOf(bytes: Uint8Array): number {
  return header.number.read(new ByteReader(bytes))
}

/** Decodes a batch's messages. Throws Malformed. */
export function messagesOf({ bytes }: Pick<MessageBatch, "bytes">): ReadonlyArray<Message> {
  return decode(batchCodec, bytes).messages
}

/** Returns the messages of an encoded batch that only a reader of the wire form can decode. */
export function wireMessagesOf(bytes: Uint8Array): ReadonlyArray<Message> {
  return unlessMalformed(() => messagesOf({ bytes }))?.filter(needsWireForm) ?? []
}

/** Whether a batch is the next one after the cursor, in the same history. */
export function continuesCursor(batch: MessageBatch, cursor: ChannelPosition): boolean {
  const isChained = batch.previous === cursor.hash || cursor.number === 0
  return batch.number === cursor.number + 1 && isChained && batch.timeUs > cursor.timeUs
}

export function isSamePosition(a: ChannelPosition, b: ChannelPosition): boolean {
  return a.number === b.number && a.hash === b.hash
}
