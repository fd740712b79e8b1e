import { type ByteReader, type ByteWriter, Malformed } from "@lockstep/core"
import { actorRowIdPrefix } from "./row.ts"

/** An actor's row as changed by a batch. */
export interface ChangedRow {
  readonly type: string
  readonly key: string
  /** The actor's row id in a checkpoint, which combines type and key. */
  readonly id: string
  /**
   * The actor's class version and canonically encoded state. In modes that replicate operations instead of
   * state, the encoded operations on the actor.
   */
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

/** Reads rows written by `writeRows`. Throws {@link Malformed}. */
export function readRows(reader: ByteReader): ReadonlyArray<ChangedRow> {
  const rows: Array<ChangedRow> = []
  let type = ""
  let ids = ""
  for (let left = reader.count(); left > 0; left--) {
    const kind = reader.byte()
    if (kind === OTHER_TYPE) ids = actorRowIdPrefix((type = reader.string()))
    else if (kind !== SAME_TYPE || ids === "")
      throw new Malformed("an encoded actor state change has a missing or invalid actor type")
    const key = reader.string()
    rows.push({ type, key, id: ids + key, bytes: reader.bytes() })
  }
  return rows
}

/** Marker before each row: whether its actor type is the same as the previous row's. */
const SAME_TYPE = 0
const OTHER_TYPE = 1
