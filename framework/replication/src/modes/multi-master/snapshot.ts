import type { Digest } from "@lockstep/core"
import type { VersionVector, WriterId } from "../../crdt/version.ts"
import {
  decode,
  encode,
  hexDigest,
  optional,
  varint,
  versioned,
  versionVector,
  writerId,
} from "../../wire/codec.ts"
import { Format } from "../../wire/formats.ts"
import { type CausalHistory, causalHistory } from "./causal-history.ts"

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

const fields = {
  position: varint,
  seen: causalHistory,
  before: versionVector,
  writer: optional(writerId),
  ms: varint,
}
const withoutRoot = versioned(Format.MultiMasterCheckpoint, "checkpoint", fields)
const withRoot = versioned(Format.MultiMasterCheckpoint, "checkpoint", { ...fields, root: hexDigest })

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
