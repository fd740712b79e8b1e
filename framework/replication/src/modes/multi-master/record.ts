import { ByteReader, ByteWriter, ClientId, Malformed, SessionId } from "@lockstep/core"
import { type ChangedRow, readRows, writeRows } from "../../storage/changed-row.ts"
import type { ChangeOrigin } from "../../crdt/document.ts"
import { readWriterId, VersionVector } from "../../crdt/version.ts"
import type { IncarnationId } from "./message.ts"

/**
 * The outcomes and CRDT operations of one batch. The executing replica sends the record to its peers, and
 * every replica journals it.
 */
export interface OperationRecord extends ChangeOrigin {
  /** The incarnation that created the record. */
  readonly run: IncarnationId
  /**
   * The records that the writer knew all replicas to have. The changed actors are compacted up to this
   * vector, so all replicas compact identically.
   */
  readonly stable: VersionVector
  /** One compaction plan per element of `rows`. Empty if `stable` is empty. */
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

export function encodeRecord(record: OperationRecord): Buffer {
  const { dot, stamp, after } = record
  writer.reset()
  writer.byte(VERSION)
  writer.string(dot.writer)
  writer.varint(dot.seq)
  writer.varint(stamp.ms)
  writer.varint(stamp.count)
  writer.string(record.run)
  after.encode(writer)
  record.stable.encode(writer)
  writer.varint(record.folds.length)
  for (const plan of record.folds) writer.bytes(plan)
  writer.string(record.client)
  writer.varint(record.session)
  writer.varint(record.number)
  writer.varint(record.count)
  writer.varint(record.settledBelow)
  writer.bytes(record.outcomes)
  writeRows(writer, record.rows)
  return writer.take()
}

/** Decodes a record. Throws {@link Malformed} if the bytes are invalid. */
export function decodeRecord(bytes: Uint8Array): OperationRecord {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported record format version")
  const dot = { writer: readWriterId(reader), seq: reader.varint() }
  const record = {
    dot,
    stamp: { ms: reader.varint(), count: reader.varint(), writer: dot.writer },
    run: reader.string(),
    after: VersionVector.decode(reader),
    stable: VersionVector.decode(reader),
    folds: Array.from({ length: reader.count() }, () => reader.bytes()),
    client: reader.name(ClientId),
    session: SessionId(reader.varint()),
    number: reader.varint(),
    count: reader.varint(),
    settledBelow: reader.varint(),
    outcomes: reader.bytes(),
    rows: readRows(reader),
  }
  reader.end()
  return record
}

const VERSION = 0x4f
const writer = new ByteWriter(64 * 1024)
