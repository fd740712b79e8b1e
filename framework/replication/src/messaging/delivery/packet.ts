import { unlessMalformed } from "@lockstep/core"
import { bytes, type CodecValue, decode, encode, list, union, varint } from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { positionCodec } from "../../outbox/batch.ts"

const packetCodec = union(WireFormatByte.ChannelPacket, {
  /** A sending voter's copies of encoded batches. Without batches, it only asks for the cursor. */
  Copies: { epoch: varint, batches: list(bytes) },
  /** A receiving voter's committed cursor. */
  Cursor: { epoch: varint, cursor: positionCodec },
})

/** A core NATS message between the two ends of a channel. `epoch` tells the other end to look for a new roster. */
export type ChannelPacket = CodecValue<typeof packetCodec>

export function encodeChannelPacket(packet: ChannelPacket): Buffer {
  return encode(packetCodec, packet)
}

/** Returns undefined if the bytes are malformed. */
export function decodeChannelPacket(encoded: Uint8Array): ChannelPacket | undefined {
  return unlessMalformed(() => decode(packetCodec, encoded))
}
