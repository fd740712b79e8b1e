import { ByteReader, ByteWriter, ClientId, Malformed, SessionId } from "@lockstep/core"
import { type ChangedRow, readRows, writeRows } from "../../storage/changed-row.ts"
import { batchKeyOf } from "../../replica/batch-work.ts"

/**
 * The result of one batch: its outcomes and the changed actors. The primary creates the record, and every
 * replica journals it.
 */
export interface JournalRecord {
  /** Sequence number of the record in its partition. Starts at 1 and has no gaps. */
  readonly position: number
  /** The term of the primary that created the record. */
  readonly term: number
  readonly client: ClientId
  /** The batch's session. In a record that opens a session, this equals `position`. */
  readonly session: SessionId
  /** Sequence number of the batch's first command within its session. */
  readonly number: number
  /** Number of commands, or 0 if the record opens a session. */
  readonly count: number
  readonly settledBelow: number
  readonly traces: ReadonlyArray<string>
  readonly outcomes: Buffer
  readonly rows: ReadonlyArray<ChangedRow>
}

/**
 * Returns the batch key of the request that produced a record. A session opening uses session 0, because its
 * request had no session id yet.
 */
export function batchKeyOfRecord(record: JournalRecord): string {
  return batchKeyOf(record.count === 0 ? { ...record, session: 0 } : record)
}

export function encodeRecord(record: JournalRecord): Buffer {
  writer.reset()
  writer.byte(VERSION)
  writer.varint(record.position)
  writer.varint(record.term)
  writer.string(record.client)
  writer.varint(record.session)
  writer.varint(record.number)
  writer.varint(record.count)
  writer.varint(record.settledBelow)
  writer.varint(record.traces.length)
  for (const trace of record.traces) writer.string(trace)
  writer.bytes(record.outcomes)
  writeRows(writer, record.rows)
  return writer.take()
}

/** Decodes a record. Throws {@link Malformed} if the bytes are invalid. */
export function decodeRecord(bytes: Uint8Array): JournalRecord {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("unsupported record format version")
  const record = {
    position: reader.varint(),
    term: reader.varint(),
    client: reader.name(ClientId),
    session: SessionId(reader.varint()),
    number: reader.varint(),
    count: reader.varint(),
    settledBelow: reader.varint(),
    traces: Array.from({ length: reader.count() }, () => reader.string()),
    outcomes: reader.bytes(),
    rows: readRows(reader),
  }
  reader.end()
  return record
}

const VERSION = 0x53
const writer = new ByteWriter(64 * 1024)
