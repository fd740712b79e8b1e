import type { ClientId, SessionId } from "@lockstep/core"
import {
  buffer,
  bytes,
  client,
  decode,
  encode,
  list,
  session,
  struct,
  text,
  varint,
  versionedStruct,
} from "@lockstep/core/codec"
import { areLegacyChanges } from "../../crdt/change.ts"
import { type ChangedRow, changedRowsCodec } from "../../storage/changed-row.ts"
import type { ChangeCausalMetadata } from "../../crdt/document.ts"
import { type VersionVector, versionVector, writerId } from "../../crdt/version.ts"
import { WireFormatByte } from "../../wire/formats.ts"
import type { IncarnationId } from "./message.ts"

/**
 * The outcomes and CRDT operations of one batch. The executing replica sends the record to its peers, and
 * every replica journals it.
 */
export interface OperationRecord extends ChangeCausalMetadata {
  /** The id of the incarnation that created the record. */
  readonly run: IncarnationId
  /**
   * The version vector up to which CRDT metadata may be pruned. The replica that created this record knew
   * that all replicas had the records in this vector. Each replica prunes the changed actors up to this
   * vector when it applies this record, so all replicas prune identically.
   */
  readonly stable: VersionVector
  /**
   * For each changed actor in `rows`, the encoded instructions for pruning that actor's CRDT metadata.
   * Empty if the record requests no pruning, that is, if `stable` is empty.
   */
  readonly folds: ReadonlyArray<Uint8Array>
  readonly client: ClientId
  readonly session: SessionId
  /** Sequence number of the batch's first command within its session. */
  readonly number: number
  readonly count: number
  readonly settledBelow: number
  readonly outcomes: Buffer
  /** The operations on each changed actor. */
  readonly rows: ReadonlyArray<ChangedRow>
}

/** A record together with its encoding, as sent to peers and stored in the journal. */
export interface EncodedRecord {
  readonly record: OperationRecord
  readonly bytes: Buffer
}

const FIELDS = {
  dot: struct({ writer: writerId, seq: varint }),
  /**
   * The record's hybrid logical clock timestamp. The writer id of the timestamp is not encoded here, because
   * it always equals `dot.writer`.
   */
  stamp: struct({ ms: varint, count: varint }),
  run: text,
  after: versionVector,
  stable: versionVector,
  folds: list(bytes),
  client,
  session,
  number: varint,
  count: varint,
  settledBelow: varint,
  outcomes: buffer,
  rows: changedRowsCodec,
}
const codec = versionedStruct(WireFormatByte.MultiMasterRecord, "record", FIELDS)
const withValues = versionedStruct(WireFormatByte.MultiMasterRecordWithValues, "record", FIELDS)

export function encodeRecord(record: OperationRecord): Buffer {
  return encode(record.rows.every((row) => areLegacyChanges(row.bytes)) ? codec : withValues, record)
}

/** Decodes a record. Throws `Malformed` if the bytes are invalid. */
export function decodeRecord(encoded: Uint8Array): OperationRecord {
  const record = decode(
    encoded[0] === WireFormatByte.MultiMasterRecordWithValues ? withValues : codec,
    encoded,
  )
  const { ms, count } = record.stamp
  return { ...record, stamp: { ms, count, writer: record.dot.writer } }
}
