import { ByteReader, ByteWriter, ClientId, Malformed, SessionId } from "@lockstep/core"
import { type ChangedRow, readRows, writeRows } from "../../storage/changed-row.ts"
import type { Origin } from "../../crdt/document.ts"
import { readWriter, VersionVector } from "../../crdt/version.ts"
import type { Run } from "./message.ts"

/** What one batch came to at the replica that executed it, as it travels to the others, and as all of them keep it. */
export interface OperationRecord extends Origin {
  /** In which its writer made it. */
  readonly run: Run
  /** What all replicas have, as its writer knows: the actors that it changes need not tell that apart any more. So all of them fold alike. */
  readonly stable: VersionVector
  /** How each of `rows` is folded, in their order; none where `stable` is empty. */
  readonly folds: ReadonlyArray<Uint8Array>
  readonly client: ClientId
  readonly session: SessionId
  /** Of the first command. */
  readonly number: number
  readonly count: number
  readonly settledBelow: number
  readonly outcomes: Buffer
  /** The operations on each actor that was changed. */
  readonly rows: ReadonlyArray<ChangedRow>
}

/** A record, and its bytes as they travel and are kept. */
export interface Written {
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

/** Throws {@link Malformed}. */
export function decodeRecord(bytes: Uint8Array): OperationRecord {
  const reader = new ByteReader(bytes)
  if (reader.byte() !== VERSION) throw new Malformed("not a record of this version")
  const dot = { writer: readWriter(reader), seq: reader.varint() }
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
