import { ByteReader, ByteWriter, Malformed, ReplicaId } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"

// Messages between multi-master replicas. They travel over core NATS, so any of them may be lost or delayed.

/**
 * Identifies one incarnation of a replica, from process start to exit. Fields named `run` hold this id. Once
 * a peer knows a later incarnation, it ignores messages from earlier ones.
 */
export type IncarnationId = string

export type PeerMessage =
  /** Carries records in causal order. */
  | {
      readonly _tag: "Records"
      readonly run: IncarnationId
      readonly records: ReadonlyArray<Uint8Array>
      /** True if this replies to `Missing` and the sender has more records to send. */
      readonly isMore: boolean
    }
  /**
   * Reports the records on the sender's disk (`seen`) and the latest incarnation that it knows of each roster
   * member (`heard`).
   */
  | {
      readonly _tag: "Seen"
      readonly run: IncarnationId
      readonly seen: VersionVector
      /**
       * Lower bound on the dependencies of the sender's future records. May be less than `seen`, because a
       * long command may have started before the other records arrived.
       */
      readonly since: VersionVector
      /** The last record received from each writer, listed only if it is not yet on the sender's disk. */
      readonly pending: VersionVector
      /** Like `pending`, but excludes records that are blocked by a missing dependency. */
      readonly due: VersionVector
      readonly heard: ReadonlyMap<ReplicaId, IncarnationId>
    }
  /**
   * Replies to `Missing` if the requested records were discarded: the checkpoint at this position includes
   * them.
   */
  | { readonly _tag: "Offer"; readonly checkpoint: number }
  /** Requests all records that `seen` does not cover. */
  | { readonly _tag: "Missing"; readonly seen: VersionVector }
  /** Requests an `Echo` that names the recipient's current incarnation. */
  | { readonly _tag: "Probe"; readonly nonce: string }
  | { readonly _tag: "Echo"; readonly nonce: string; readonly run: IncarnationId }

export function encodeMessage(message: PeerMessage): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.byte(TAGS.indexOf(message._tag))
  switch (message._tag) {
    case "Records":
      writer.string(message.run)
      writer.byte(message.isMore ? 1 : 0)
      writer.varint(message.records.length)
      for (const record of message.records) writer.bytes(record)
      break
    case "Seen":
      writer.string(message.run)
      message.seen.encode(writer)
      message.since.encode(writer)
      message.pending.encode(writer)
      message.due.encode(writer)
      writer.varint(message.heard.size)
      for (const [replica, run] of message.heard) {
        writer.string(replica)
        writer.string(run)
      }
      break
    case "Offer":
      writer.varint(message.checkpoint)
      break
    case "Probe":
      writer.string(message.nonce)
      break
    case "Echo":
      writer.string(message.nonce)
      writer.string(message.run)
      break
    case "Missing":
      message.seen.encode(writer)
  }
  return writer.take()
}

/**
 * Decodes a peer message. Returns undefined for other traffic on the subject, such as status reports. Throws
 * {@link Malformed} if the message is invalid.
 */
export function decodeMessage(bytes: Uint8Array): PeerMessage | undefined {
  if (bytes[0] !== VERSION) return undefined
  const reader = new ByteReader(bytes, 1)
  const message = readMessage(TAGS[reader.byte()], reader)
  reader.end()
  return message
}

function readMessage(_tag: PeerMessage["_tag"] | undefined, reader: ByteReader): PeerMessage {
  switch (_tag) {
    case "Records": {
      const [run, isMore] = [reader.string(), reader.flag()]
      return { _tag, run, isMore, records: Array.from({ length: reader.count() }, () => reader.bytes()) }
    }
    case "Seen": {
      const run = reader.string()
      const [seen, since] = [VersionVector.decode(reader), VersionVector.decode(reader)]
      const [pending, due] = [VersionVector.decode(reader), VersionVector.decode(reader)]
      const heard = Array.from(
        { length: reader.count() },
        () => [reader.name(ReplicaId), reader.string()] as const,
      )
      return { _tag, run, seen, since, pending, due, heard: new Map(heard) }
    }
    case "Offer":
      return { _tag, checkpoint: reader.varint() }
    case "Missing":
      return { _tag, seen: VersionVector.decode(reader) }
    case "Probe":
      return { _tag, nonce: reader.string() }
    case "Echo":
      return { _tag, nonce: reader.string(), run: reader.string() }
    default:
      throw new Malformed("unknown peer message type")
  }
}

const VERSION = 0x4d
const TAGS = ["Records", "Seen", "Missing", "Offer", "Probe", "Echo"] as const
const writer = new ByteWriter(64 * 1024)
