import { ByteReader, ByteWriter, type Digest } from "@lockstep/core"
import { encode, hexDigest, struct, uint64, varint, versionedStruct } from "@lockstep/core/codec"
import type { LogCursorPosition } from "../../protocol/log.ts"
import { WireFormatByte } from "../../wire/formats.ts"
import { type TermPositionRange, termPositionRangesCodec } from "./message.ts"
import type { TermTracker } from "./term-tracker.ts"

/** The header of a primary-backup checkpoint: everything except the rows. */
export interface Snapshot {
  /** The position of the last record whose effects the checkpoint contains. */
  readonly position: number
  readonly spans: ReadonlyArray<TermPositionRange>
  /** How far the replica had read the log. */
  readonly log: LogCursorPosition
  /** Root digest of all rows. */
  readonly root: Digest
  /** Whether the rows include those of an outbox. An earlier version of Lockstep refuses such a checkpoint. */
  readonly hasOutbox?: boolean | undefined
  /** Whether the rows include the row about splits. Such a header leaves open whether they include an outbox. */
  readonly hasSplit?: boolean | undefined
}

const fields = {
  position: varint,
  spans: termPositionRangesCodec,
  log: struct({ seq: varint, chain: hexDigest, chainBefore: hexDigest, timeNs: uint64 }),
}

/**
 * Codec for the first part of a checkpoint header. In the encoded header, this part is followed by the root
 * digest of the rows, and then by the state of the `TermTracker`.
 */
const beforeRoot = versionedStruct(WireFormatByte.PrimaryBackupCheckpoint, "checkpoint", fields)
const beforeRootWithOutbox = versionedStruct(
  WireFormatByte.PrimaryBackupCheckpointWithOutbox,
  "checkpoint",
  fields,
)
const beforeRootWithSplit = versionedStruct(
  WireFormatByte.PrimaryBackupCheckpointWithSplit,
  "checkpoint",
  fields,
)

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
  const before = encode(codecOf(snapshot), snapshot)
  const after = new ByteWriter()
  terms.encode(after)
  return (root) => Buffer.concat([before, encode(hexDigest, root), after.view()])
}

/**
 * Decodes a checkpoint header, and restores the term state into `terms` if given. Throws `Malformed` if
 * the bytes are invalid.
 */
export function decodeSnapshot(bytes: Uint8Array, terms?: TermTracker): Snapshot {
  const reader = new ByteReader(bytes)
  const hasOutbox = bytes[0] === WireFormatByte.PrimaryBackupCheckpointWithOutbox
  const hasSplit = bytes[0] === WireFormatByte.PrimaryBackupCheckpointWithSplit
  const contents = { ...(hasOutbox && { hasOutbox }), ...(hasSplit && { hasSplit }) }
  const snapshot = { ...codecOf(contents).read(reader), ...contents, root: hexDigest.read(reader) }
  if (terms === undefined) return snapshot
  terms.restore(reader)
  reader.end()
  return snapshot
}

/** Chooses the oldest format whose readers can load the rows. */
function codecOf({ hasOutbox, hasSplit }: Pick<Snapshot, "hasOutbox" | "hasSplit">): typeof beforeRoot {
  if (hasSplit === true) return beforeRootWithSplit
  return hasOutbox === true ? beforeRootWithOutbox : beforeRoot
}
