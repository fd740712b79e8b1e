import { ByteReader, ByteWriter, type Digest, Malformed, readDigest } from "@lockstep/core"
import { readWriterId, VersionVector, type WriterId } from "../../crdt/version.ts"
import { CausalHistory } from "./causal-history.ts"

/** The header of a multi-master checkpoint: everything except the rows. */
export interface Snapshot {
  /** Number of journal entries that the rows include. */
  readonly position: number
  /** The records that the rows include. */
  readonly seen: CausalHistory
  /** The records that the previous checkpoint includes. All later records are also in the journal. */
  readonly before: VersionVector
  /** The writer name of the replica's latest record. */
  readonly writer: WriterId | undefined
  /** The latest timestamp that the replica has observed, in Unix milliseconds. */
  readonly ms: number
  /** Root digest of all rows. */
  readonly root: Digest
}

/**
 * Encodes a checkpoint header before the root digest of its rows is known. Returns a function that completes
 * the header with that digest.
 */
export function prepareCheckpointHeader(snapshot: Omit<Snapshot, "root">): (root: Digest) => Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.varint(snapshot.position)
  snapshot.seen.encode(writer)
  snapshot.before.encode(writer)
  writer.byte(snapshot.writer === undefined ? 0 : 1)
  if (snapshot.writer !== undefined) writer.string(snapshot.writer)
  writer.varint(snapshot.ms)
  const header = writer.take()
  return (root) => Buffer.concat([header, Buffer.from(root, "latin1")])
}

/** Decodes a checkpoint header. Throws {@link Malformed} if the bytes are invalid. */
export function decodeSnapshot(bytes: Uint8Array): Snapshot {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported checkpoint format version")
  const snapshot = {
    position: reader.varint(),
    seen: CausalHistory.decode(reader),
    before: VersionVector.decode(reader),
    writer: reader.flag() ? readWriterId(reader) : undefined,
    ms: reader.varint(),
    root: readDigest(reader),
  }
  reader.end()
  return snapshot
}

const VERSION = 0x4c
const writer = new ByteWriter(1024)
