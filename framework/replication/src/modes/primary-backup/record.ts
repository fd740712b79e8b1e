import { ByteReader, ByteWriter, ClientId, Malformed, SessionId } from "@lockstep/core"
import { type ChangedRow, readRows, writeRows } from "../../storage/changed-row.ts"
import { keyOf } from "../../replica/work.ts"

/** What one batch came to, as the primary made it, and as backups keep it: its outcomes, and the actors that it changed. */
export interface JournalRecord {
  /** Counts the records of a partition, from 1, without gaps. */
  readonly position: number
  /** Of the primary that made it. */
  readonly term: number
  readonly client: ClientId
  /** For the opening of a session: this position. */
  readonly session: SessionId
  /** Of the first command. */
  readonly number: number
  /** Commands; 0 for the opening of a session. */
  readonly count: number
  readonly settledBelow: number
  readonly traces: ReadonlyArray<string>
  readonly outcomes: Buffer
  readonly rows: ReadonlyArray<ChangedRow>
}

/** The opening of a session had none when it was asked for. */
export function keyIn(record: JournalRecord): string {
  return keyOf(record.count === 0 ? { ...record, session: 0 } : record)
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

/** Throws {@link Malformed}. */
export function decodeRecord(bytes: Uint8Array): JournalRecord {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("not a record of this version")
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
