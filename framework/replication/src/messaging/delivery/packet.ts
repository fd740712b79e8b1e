import { unlessMalformed } from "@lockstep/core"
import { bytes, type CodecValue, decode, encode, list, union, varint } from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { positionCodec, wireMessagesOf } from "../../outbox/batch.ts"

const packetCodec = union(WireFormatByte.ChannelPacket, {
  /** A sending voter's copies of encoded batches. Without batches, it only asks for the cursor. */
  Copies: { epoch: varint, batches: list(bytes) },
  /** A receiving voter's committed cursor. */
  Cursor: { epoch: varint, cursor: positionCodec },
})

/** A core NATS message between the two ends of a channel. `epoch` tells the other end to look for a new roster. */
export type ChannelPacket = CodecValue<typeof packetCodec>

/** Lockstep 0.2.0 would accept messages in the wire form, and then refuse them. It drops a prefixed packet instead. */
export function encodeChannelPacket(packet: ChannelPacket): Buffer {
  const encoded = encode(packetCodec, packet)
  const isNew = packet._tag === "Copies" && packet.batches.some((batch) => wireMessagesOf(batch).length > 0)
  return isNew ? Buffer.concat([Buffer.of(WireFormatByte.ChannelPacketWithValues), encoded]) : encoded
}

/** Returns undefined if the bytes are malformed. */
export function decodeChannelPacket(encoded: Uint8Array): ChannelPacket | undefined {
  const body = encoded[0] === WireFormatByte.ChannelPacketWithValues ? encoded.subarray(1) : encoded
  return unlessMalformed(() => decode(packetCodec, body))
}
