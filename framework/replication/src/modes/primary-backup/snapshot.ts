import { ByteReader, ByteWriter, type Digest, Malformed, readDigest } from "@lockstep/core"
import type { LogCursorPosition } from "../../replica/log-cursor.ts"
import { readTermSpans, type TermSpan, writeTermSpans } from "./message.ts"
import type { TermTracker } from "./term-tracker.ts"

/** The header of a primary-backup checkpoint: everything except the rows. */
export interface Snapshot {
  /** The last record that the rows include. */
  readonly position: number
  readonly spans: ReadonlyArray<TermSpan>
  /** How far the replica had read the log. */
  readonly log: LogCursorPosition
  /** Root digest of all rows. */
  readonly root: Digest
}

export function encodeSnapshot(snapshot: Snapshot, terms: TermTracker): Buffer {
  return prepareCheckpointHeader(snapshot, terms)(snapshot.root)
}

/**
 * Encodes a checkpoint header before the root digest of its rows is known. Returns a function that completes
 * the header with that digest. The state of `terms` is captured immediately.
 */
export function prepareCheckpointHeader(
  snapshot: Omit<Snapshot, "root">,
  terms: TermTracker,
): (root: Digest) => Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.varint(snapshot.position)
  writeTermSpans(writer, snapshot.spans)
  writer.varint(snapshot.log.seq)
  writer.ascii(snapshot.log.chain)
  writer.ascii(snapshot.log.chainBefore)
  writer.uint64(snapshot.log.timeNs)
  const before = writer.take()
  writer.reset()
  terms.encode(writer)
  const after = writer.take()
  return (root) => Buffer.concat([before, Buffer.from(root, "latin1"), after])
}

/**
 * Decodes a checkpoint header, and restores the term state into `terms` if given. Throws {@link Malformed} if
 * the bytes are invalid.
 */
export function decodeSnapshot(bytes: Uint8Array, terms?: TermTracker): Snapshot {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported checkpoint format version")
  const snapshot = {
    position: reader.varint(),
    spans: readTermSpans(reader),
    log: {
      seq: reader.varint(),
      chain: readDigest(reader),
      chainBefore: readDigest(reader),
      timeNs: reader.uint64(),
    },
    root: readDigest(reader),
  }
  if (terms === undefined) return snapshot
  terms.restore(reader)
  reader.end()
  return snapshot
}

const VERSION = 0x53
const writer = new ByteWriter(1024)
