import type { Digest } from "@lockstep/core"
import { decode, encode, hexDigest, optional, varint, versionedStruct } from "@lockstep/core/codec"
import { type VersionVector, type WriterId, versionVector, writerId } from "../../crdt/version.ts"
import { WireFormatByte } from "../../wire/formats.ts"
import { type CausalHistory, causalHistoryCodec } from "./causal-history.ts"

/** The header of a multi-master checkpoint: everything except the rows. */
export interface Snapshot {
  /**
   * The journal position of the checkpoint: the number of journal entries whose effects the checkpoint
   * contains.
   */
  readonly position: number
  /** The set of records whose effects the checkpoint contains. */
  readonly seen: CausalHistory
  /**
   * The version vector of the checkpoint before this one. The journal still holds every record that this
   * vector does not cover.
   */
  readonly before: VersionVector
  /**
   * The writer id (the replica's key in version vectors) under which the replica created its latest record.
   * Undefined if it has created none.
   */
  readonly writer: WriterId | undefined
  /** The latest timestamp that the replica has observed, in Unix milliseconds. */
  readonly ms: number
  /** Root digest of all rows. */
  readonly root: Digest
}

const fields = {
  position: varint,
  seen: causalHistoryCodec,
  before: versionVector,
  writer: optional(writerId),
  ms: varint,
}
const withoutRoot = versionedStruct(WireFormatByte.MultiMasterCheckpoint, "checkpoint", fields)
const withRoot = versionedStruct(WireFormatByte.MultiMasterCheckpoint, "checkpoint", {
  ...fields,
  root: hexDigest,
})

/**
 * Encodes a checkpoint header before the root digest of its rows is known. Returns a function that completes
 * the header with that digest.
 */
export function prepareCheckpointHeader(snapshot: Omit<Snapshot, "root">): (root: Digest) => Buffer {
  const header = encode(withoutRoot, snapshot)
  return (root) => Buffer.concat([header, encode(hexDigest, root)])
}

/** Decodes a checkpoint header. Throws `Malformed` if the bytes are invalid. */
export function decodeSnapshot(bytes: Uint8Array): Snapshot {
  return decode(withRoot, bytes)
}
