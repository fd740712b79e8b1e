import { type CanonicalValue, decode, encode, Malformed } from "@lockstep/core"
import type { TransferReply, TransferRequest } from "@lockstep/replication"

/** A request or reply that peers exchange during a checkpoint transfer. */
export type CheckpointTransferMessage =
  | { readonly _tag: "Asks"; readonly request: TransferRequest }
  | { readonly _tag: "Answers"; readonly answer: TransferReply }

export function encodeCheckpointTransferMessage(message: CheckpointTransferMessage): Buffer {
  return encode(message)
}

/** Decodes and validates a checkpoint transfer message. Throws {@link Malformed}. */
export function decodeCheckpointTransferMessage(bytes: Uint8Array): CheckpointTransferMessage {
  const message = record(decode(bytes))
  if (message["_tag"] === "Asks") return { _tag: "Asks", request: requestOf(record(message["request"])) }
  if (message["_tag"] === "Answers") return { _tag: "Answers", answer: answerOf(record(message["answer"])) }
  throw new Malformed("checkpoint transfer message is neither a request nor a reply")
}

type Fields = Readonly<Record<string, CanonicalValue>>

function requestOf(fields: Fields): TransferRequest {
  const { _tag, wanted } = fields
  const seq = natural(fields["seq"])
  if (_tag === "Manifest") return { _tag, seq }
  if (_tag !== "Pieces" || !Array.isArray(wanted)) throw new Malformed("invalid checkpoint transfer request")
  const items = (wanted as ReadonlyArray<CanonicalValue>).map(record) // an array of canonical values
  return {
    _tag,
    seq,
    wanted: items.map(({ index, part }) => ({ index: natural(index), part: natural(part) })),
  }
}

function answerOf(fields: Fields): TransferReply {
  const { _tag, header, buckets, bytes } = fields
  if (_tag === "Manifest" && header instanceof Uint8Array && Array.isArray(buckets))
    return { _tag, header, buckets: (buckets as ReadonlyArray<unknown>).map(text) as never } // only ever compared with digests
  const seq = natural(fields["seq"])
  if (_tag === "Gone" || _tag === "Paused") return { _tag, seq }
  if (_tag !== "Piece" || !(bytes instanceof Uint8Array))
    throw new Malformed("invalid checkpoint transfer reply")
  const { index, part, parts } = fields
  return { _tag, seq, index: natural(index), part: natural(part), parts: natural(parts), bytes }
}

function record(value: CanonicalValue): Fields {
  if (typeof value !== "object" || value === null || Object.getPrototypeOf(value) !== Object.prototype)
    throw new Malformed("a checkpoint transfer message or one of its parts is not a plain object")
  return value as Fields // a plain object of canonical values
}

function natural(value: unknown): number {
  if (Number.isSafeInteger(value) && Number(value) >= 0) return Number(value)
  throw new Malformed("a numeric field of a checkpoint transfer message is not a non-negative integer")
}

function text(value: unknown): string {
  if (typeof value === "string") return value
  throw new Malformed("expected a string")
}
