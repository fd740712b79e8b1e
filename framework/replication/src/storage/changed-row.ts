import { type ByteReader, type ByteWriter, Malformed } from "@lockstep/core"
import { actorIdsOf } from "./row.ts"

/** What a batch did to an actor. */
export interface ChangedRow {
  readonly type: string
  readonly key: string
  /** Of its row in a checkpoint: type and key in one. */
  readonly id: string
  /** The version of its class, and its canonical state; or the operations on it, where the mode tells these. */
  readonly bytes: Uint8Array
}

export function writeRows(writer: ByteWriter, rows: ReadonlyArray<Omit<ChangedRow, "id">>): void {
  writer.varint(rows.length)
  let last: string | undefined
  for (const { type, key, bytes } of rows) {
    writer.byte(type === last ? SAME_TYPE : OTHER_TYPE)
    if (type !== last) writer.string((last = type))
    writer.string(key)
    writer.bytes(bytes)
  }
}

/** Throws {@link Malformed}. */
export function readRows(reader: ByteReader): ReadonlyArray<ChangedRow> {
  const rows: Array<ChangedRow> = []
  let type = ""
  let ids = ""
  for (let left = reader.count(); left > 0; left--) {
    const kind = reader.byte()
    if (kind === OTHER_TYPE) ids = actorIdsOf((type = reader.string()))
    else if (kind !== SAME_TYPE || ids === "") throw new Malformed("a row is of no type")
    const key = reader.string()
    rows.push({ type, key, id: ids + key, bytes: reader.bytes() })
  }
  return rows
}

/** Before a row: whether its actor is of the type of the row before it. */
const SAME_TYPE = 0
const OTHER_TYPE = 1
