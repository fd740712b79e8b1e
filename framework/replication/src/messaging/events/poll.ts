import { unlessMalformed } from "@lockstep/core"
import {
  bytes,
  client,
  type CodecValue,
  decode,
  encode,
  list,
  text,
  union,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { positionCodec } from "../../outbox/batch.ts"

/** `client` must stay the first field: a signed group requires the signature of the caller that it names. */
const request = { client, subscription: varint, logId: text, type: text, number: varint }

const pollCodec = union(WireFormatByte.EventPoll, {
  /** Asks for the position of batch `number`, or the nearest one that the channel has. */
  Locate: request,
  /** Also asks for the batches after it. The replica waits a while for one. */
  Read: request,
})

/** A subscriber's request to one replica. It replaces the subscription's earlier request. */
export type EventPoll = CodecValue<typeof pollCodec>

/** `epoch` tells the subscriber to look for a new roster. */
const addressed = { subscription: varint, partition: varint, epoch: varint }

const replyCodec = union(WireFormatByte.EventReply, {
  /**
   * `position` is that of batch `asked`. It is higher if the batches after `asked` have been trimmed, and lower if
   * the replica does not have that batch yet. In both cases there are no `batches`.
   */
  Batches: { ...addressed, asked: varint, position: positionCodec, batches: list(bytes) },
  Forbidden: { ...addressed, detail: text },
  /** The replica hosts no class of this name with `messaging: true`. */
  UnknownClass: addressed,
})

/** A replica's answer to a poll. It states facts, from which the subscriber draws the conclusions. */
export type EventReply = CodecValue<typeof replyCodec>

/** The longest time that a replica waits for a batch before it answers without one. */
export const POLL_HOLD_MS = 2000

export function encodeEventPoll(poll: EventPoll): Buffer {
  return encode(pollCodec, poll)
}

/** Returns undefined if the bytes are malformed. */
export function decodeEventPoll(encoded: Uint8Array): EventPoll | undefined {
  return unlessMalformed(() => decode(pollCodec, encoded))
}

export function encodeEventReply(reply: EventReply): Buffer {
  return encode(replyCodec, reply)
}

/** Returns undefined if the bytes are malformed. */
export function decodeEventReply(encoded: Uint8Array): EventReply | undefined {
  return unlessMalformed(() => decode(replyCodec, encoded))
}
