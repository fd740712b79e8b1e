import { type ByteReader, type ByteWriter, Malformed } from "@lockstep/core"
import { type Codec } from "@lockstep/core/codec"
import { actorRowIdPrefix } from "./row.ts"

/** The change that a batch of commands made to one actor's stored state (the actor's row). */
export interface ChangedRow {
  readonly type: string
  readonly key: string
  /** The actor's row id in a checkpoint, which combines type and key. */
  readonly id: string
  /**
   * The actor's class version, followed by its state in canonical encoding. In modes that replicate
   * operations instead of state, this field holds the encoded operations that were applied to the actor.
   */
  readonly bytes: Uint8Array
}

function writeRows(writer: ByteWriter, rows: ReadonlyArray<Omit<ChangedRow, "id">>): void {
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
function readRows(reader: ByteReader): ReadonlyArray<ChangedRow> {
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

/**
 * A marker byte precedes each encoded row. This value means that the row has the same actor type as the
 * previous row, so the type name is omitted.
 */
const SAME_TYPE = 0
const OTHER_TYPE = 1

export const changedRowsCodec: Codec<ReadonlyArray<ChangedRow>> = { write: writeRows, read: readRows }
