import { ByteReader, Malformed } from "../bytes.ts"
import { ValueTag } from "./format.ts"

/**
 * The parts of an encoding that 0.2.0 cannot read. `"details"` are the order of keys and the class of a Buffer,
 * without which a call still has its meaning. `"values"` are instances of value classes.
 */
export type WireTags = "none" | "details" | "values"

/** Scans the remaining trees of `reader`, without decoding them. Malformed bytes have none. */
export function wireTagsIn(reader: ByteReader): WireTags {
  let found: WireTags = "none"
  try {
    while (reader.remaining > 0) {
      const tag = reader.byte()
      if (tag === ValueTag.Value) return "values"
      if (tag === ValueTag.Ordered || tag === ValueTag.Buffer) found = "details"
      skipOperand(reader, tag)
    }
    return found
  } catch (cause) {
    if (cause instanceof Malformed) return "none"
    throw cause
  }
}

/** Whether this well-formed state is an ordinary tree, with only the tags of the bare form. */
export function isPlainTree(state: Uint8Array): boolean {
  for (const reader = new ByteReader(state); reader.remaining > 0;) {
    const tag = reader.byte()
    if (tag > ValueTag.Set) return false
    skipOperand(reader, tag)
  }
  return true
}

/** The operand of a container is its count. Its items follow with their own tags. */
function skipOperand(reader: ByteReader, tag: number): void {
  switch (tag) {
    case ValueTag.Float:
    case ValueTag.Date:
      return reader.skip(8)
    case ValueTag.BigPositiveBytes:
    case ValueTag.BigNegativeBytes:
    case ValueTag.String:
    case ValueTag.IllFormedString:
    case ValueTag.Bytes:
    case ValueTag.Buffer:
      return reader.skip(reader.varint())
    default:
      if (tag > ValueTag.True) reader.varint()
  }
}
