import { ByteReader, ByteWriter, Malformed, ReplicaId } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"

// What replicas tell each other. Over core NATS: anything may be lost, or come late.

/** One run of a replica's process. What an earlier run has sent is not taken any more, once a later one was heard. */
export type Run = string

export type Message =
  /** Records, in an order in which they can be applied. */
  | {
      readonly _tag: "Records"
      readonly run: Run
      readonly records: ReadonlyArray<Uint8Array>
      /** They were asked for, and there are more. */
      readonly isMore: boolean
    }
  /** What this replica has on its disk, and which runs of the roster's members it has heard last. */
  | {
      readonly _tag: "Seen"
      readonly run: Run
      readonly seen: VersionVector
      /** What it writes from here on has seen at least this: commands that take long may have begun before the rest came. */
      readonly since: VersionVector
      /** The last records that it has received, of writers whose last one is not on its disk yet. */
      readonly pending: VersionVector
      /** Likewise, without those that wait for a record which it lacks. */
      readonly due: VersionVector
      readonly heard: ReadonlyMap<ReplicaId, Run>
    }
  /** What was asked for is not in any record any more, but in the checkpoint at this position. */
  | { readonly _tag: "Offer"; readonly checkpoint: number }
  /** The replica has seen this, and asks for what else there is. */
  | { readonly _tag: "Missing"; readonly seen: VersionVector }
  /** Asks which run of the replica is alive now. */
  | { readonly _tag: "Probe"; readonly nonce: string }
  | { readonly _tag: "Echo"; readonly nonce: string; readonly run: Run }

export function encodeMessage(message: Message): Buffer {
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

/** Undefined for what is none of these, such as a report to operators. Throws {@link Malformed}. */
export function decodeMessage(bytes: Uint8Array): Message | undefined {
  if (bytes[0] !== VERSION) return undefined
  const reader = new ByteReader(bytes, 1)
  const message = readMessage(TAGS[reader.byte()], reader)
  reader.end()
  return message
}

function readMessage(_tag: Message["_tag"] | undefined, reader: ByteReader): Message {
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
      throw new Malformed("no such message")
  }
}

const VERSION = 0x4d
const TAGS = ["Records", "Seen", "Missing", "Offer", "Probe", "Echo"] as const
const writer = new ByteWriter(64 * 1024)
