import { isDeletedRow, OUTBOX_CLASS } from "@lockstep/actor"
import { ClientId, SessionId } from "@lockstep/core"
import {
  buffer,
  client,
  decode,
  encode,
  list,
  session,
  text,
  varint,
  versionedStruct,
} from "@lockstep/core/codec"
import { type ChangedRow, changedRowsCodec } from "../../storage/changed-row.ts"
import { batchKeyOf } from "../../replica/prepared-batch.ts"
import { WireFormatByte } from "../../wire/formats.ts"

/**
 * The result of one batch: its outcomes and the changed actors. The primary creates the record, and every
 * replica journals it. A record may also hold changes that no client has asked for: see {@link internalRecord}.
 */
export interface JournalRecord {
  /** Sequence number of the record in its partition. Starts at 1 and has no gaps. */
  readonly position: number
  /** The term of the primary that created the record. */
  readonly term: number
  readonly client: ClientId
  /**
   * The id of the client session that the batch belongs to. If the record opens a session, the new session's
   * id is the record's `position`.
   */
  readonly session: SessionId
  /** Sequence number of the batch's first command within its session. */
  readonly number: number
  /** Number of commands, or 0 if the record opens a session. */
  readonly count: number
  readonly settledBelow: number
  readonly traces: ReadonlyArray<string>
  readonly outcomes: Buffer
  /** The changed actors, followed by the changed rows of the outbox. `DELETED_ROW` removes a row. */
  readonly rows: ReadonlyArray<ChangedRow>
  /** Further changed actors. Their bytes are deltas against their rows as of the preceding record. */
  readonly deltas?: ReadonlyArray<ChangedRow>
  /** The partition's new row about splits. Only an internal record without deltas has one. */
  readonly split?: Buffer
}

/** Creates a record that belongs to no session, such as the result of a message's handler. */
export function internalRecord(
  change: Pick<JournalRecord, "position" | "term" | "rows" | "split">,
): JournalRecord {
  return { ...NO_BATCH, ...change }
}

export function isInternalRecord(record: JournalRecord): boolean {
  return record.session === NO_BATCH.session
}

const NO_BATCH = {
  client: ClientId("none"),
  session: SessionId(0),
  number: 0,
  count: 0,
  settledBelow: 0,
  traces: [],
  outcomes: Buffer.alloc(0),
}

/**
 * Returns the key (client, session, number) of the request that produced a record. If the record opens a
 * session, the key uses session 0, because the request had no session id yet.
 */
export function batchKeyOfRecord(record: JournalRecord): string {
  return batchKeyOf(record.count === 0 ? { ...record, session: 0 } : record)
}

const fields = {
  position: varint,
  term: varint,
  client,
  session,
  number: varint,
  count: varint,
  settledBelow: varint,
  traces: list(text),
  outcomes: buffer,
  rows: changedRowsCodec,
}

const codec = versionedStruct(WireFormatByte.PrimaryBackupRecord, "record", fields)

/** The same fields under another format byte, for the records that an earlier version of Lockstep would misread. */
const extendedCodec = versionedStruct(WireFormatByte.PrimaryBackupExtendedRecord, "record", fields)

const deltaCodec = versionedStruct(WireFormatByte.PrimaryBackupRecordWithDeltas, "record", {
  ...fields,
  deltas: changedRowsCodec,
})

const splitCodec = versionedStruct(WireFormatByte.PrimaryBackupSplitRecord, "record", {
  ...fields,
  split: buffer,
})

export function encodeRecord(record: JournalRecord): Buffer {
  if (record.split !== undefined) return encode(splitCodec, { ...record, split: record.split })
  if (record.deltas !== undefined) return encode(deltaCodec, { ...record, deltas: record.deltas })
  return encode(isInternalRecord(record) || record.rows.some(isExtendedRow) ? extendedCodec : codec, record)
}

function isExtendedRow({ type, bytes }: ChangedRow): boolean {
  return isDeletedRow(bytes) || type === OUTBOX_CLASS.type
}

/** Decodes a record. Throws `Malformed` if the bytes are invalid. */
export function decodeRecord(bytes: Uint8Array): JournalRecord {
  if (hasDeltas(bytes)) return decode(deltaCodec, bytes)
  if (bytes[0] === WireFormatByte.PrimaryBackupSplitRecord) return decode(splitCodec, bytes)
  return decode(bytes[0] === WireFormatByte.PrimaryBackupExtendedRecord ? extendedCodec : codec, bytes)
}

export function hasDeltas(encodedRecord: Uint8Array): boolean {
  return encodedRecord[0] === WireFormatByte.PrimaryBackupRecordWithDeltas
}
