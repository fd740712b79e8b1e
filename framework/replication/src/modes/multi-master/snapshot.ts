import { ByteReader, ByteWriter, type Digest, Malformed, readDigest } from "@lockstep/core"
import { readWriter, VersionVector, type Writer } from "../../crdt/version.ts"
import { History } from "./history.ts"

/** What a checkpoint holds beside rows. */
export interface Snapshot {
  /** So many entries of the journal are in the rows. */
  readonly position: number
  /** What the rows have in them. */
  readonly seen: History
  /** What the checkpoint before has in it: whatever came since then is in the journal, too. */
  readonly before: VersionVector
  /** The name that the replica has written under last. */
  readonly writer: Writer | undefined
  /** The latest time that it has heard of, since 1970. */
  readonly ms: number
  /** Of all rows. */
  readonly root: Digest
}

/** The header of a checkpoint, for the digest that its rows will have. */
export function sealing(snapshot: Omit<Snapshot, "root">): (root: Digest) => Buffer {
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

/** Throws {@link Malformed}. */
export function decodeSnapshot(bytes: Uint8Array): Snapshot {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("not a checkpoint of this version")
  const snapshot = {
    position: reader.varint(),
    seen: History.decode(reader),
    before: VersionVector.decode(reader),
    writer: reader.flag() ? readWriter(reader) : undefined,
    ms: reader.varint(),
    root: readDigest(reader),
  }
  reader.end()
  return snapshot
}

const VERSION = 0x4c
const writer = new ByteWriter(1024)
