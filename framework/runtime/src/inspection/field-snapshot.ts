import { decodeState, digest, encodeState, inheritsFromDate, OpaqueValue, Unsupported } from "@lockstep/core"
import { treeOf } from "../description/state-tree.ts"
import type { ActorSnapshot, FieldSnapshot } from "../reports/inspection.ts"

/** The size with which a field counts besides its name and value. */
const FIELD_OVERHEAD_BYTES = 32
/** A cut field keeps at least this much. The fields that then do not fit are left out. */
const SHARE_BYTES_MIN = 256

/**
 * Encodes an actor's fields in about `bytesMax`. Small fields stay whole, and the large ones share the rest.
 * Returns a sentence for each cut.
 */
export function snapshotFields(
  fields: ReadonlyArray<readonly [string, unknown]>,
  bytesMax: number,
): Pick<ActorSnapshot, "fields" | "lacksFields" | "truncated"> {
  const whole = fields.map(([name, value]) => ({ name, value, bytes: encodeField(value) }))
  const share = fairShareOf(
    whole.map(({ name, bytes }) => FIELD_OVERHEAD_BYTES + name.length + bytes.length),
    bytesMax,
  )
  const [kept, truncated] = [Array<FieldSnapshot>(), Array<string>()]
  let room = bytesMax
  for (const { name, value, bytes } of whole) {
    const valueBytesMax = share - FIELD_OVERHEAD_BYTES - name.length
    const field = snapshotField(name, value, valueBytesMax, bytes)
    room -= sizeOfField(field)
    if (room < 0) break
    kept.push(field)
    if (field.wholeDigest !== undefined)
      truncated.push(`The field ${name} has ${bytes.length} bytes. Only its beginning is shown.`)
  }
  if (kept.length < whole.length) truncated.push(`${whole.length - kept.length} more fields are not shown.`)
  return { fields: kept, lacksFields: kept.length < whole.length, truncated }
}

/** Encodes a field or a table's entry, or its beginning if it exceeds `bytesMax`. */
export function snapshotField(
  name: string,
  value: unknown,
  bytesMax: number,
  bytes = encodeField(value),
): FieldSnapshot {
  const room = Math.max(SHARE_BYTES_MIN, Math.floor(bytesMax))
  if (bytes.length <= room) return { name, value: bytes }
  return { name, value: encodeField(beginningOf(treeOf(value), room - 8)), wholeDigest: digest(bytes) }
}

export function sizeOfField({ name, value }: FieldSnapshot): number {
  return FIELD_OVERHEAD_BYTES + name.length + value.length
}

/** @internal Returns the value of a field in a snapshot. Throws Malformed. */
export function decodeField({ value }: FieldSnapshot): unknown {
  return decodeState(value)[""]
}

/** A field is encoded as a state of its own, so that it has the same nesting depth as in its actor. */
export function encodeField(value: unknown): Buffer {
  try {
    return encodeState({ "": value })
  } catch (cause) {
    if (cause instanceof Unsupported) return encodeState({ "": `(cannot be shown: it ${cause.reason})` })
    throw cause
  }
}

/** Returns the largest size to which the items can be cut so that they fit into `total`. */
function fairShareOf(sizes: ReadonlyArray<number>, total: number): number {
  let room = total
  for (const [index, size] of sizes.toSorted((a, b) => a - b).entries()) {
    const share = Math.floor(room / (sizes.length - index))
    if (size > share) return share
    room -= size
  }
  return total
}

/** Returns the beginning of a text or of bytes, or the first entries of a collection. */
function beginningOf(value: unknown, bytesMax: number): unknown {
  if (typeof value === "string") return value.slice(0, Math.floor(bytesMax / 3)).toWellFormed()
  if (value instanceof Uint8Array) return value.subarray(0, bytesMax)
  if (value instanceof OpaqueValue)
    return new OpaqueValue(value.name, beginningOf(value.data, Math.max(0, bytesMax - value.name.length - 8)))
  if (Array.isArray(value)) return firstEntriesOf(value.entries(), bytesMax).map(([, item]) => item)
  if (value instanceof Map) return new Map(firstEntriesOf(value, bytesMax))
  // A cut element would be another element.
  if (value instanceof Set) return new Set(firstEntriesOf(value.entries(), bytesMax).map(([item]) => item))
  return isCollection(value) ? Object.fromEntries(firstEntriesOf(Object.entries(value), bytesMax)) : undefined
}

/** The last entry is cut only if it holds a collection, because texts cut at different places would differ. */
function firstEntriesOf<Key>(
  entries: Iterable<readonly [Key, unknown]>,
  bytesMax: number,
): Array<[Key, unknown]> {
  const kept: Array<[Key, unknown]> = []
  let room = bytesMax
  for (const [key, item] of entries) {
    room -= encodeField(key).length
    const { length } = encodeField(item)
    if (length <= room) kept.push([key, item])
    else if (room > 0 && isCollection(item)) kept.push([key, beginningOf(item, room)])
    room -= length
    if (room < 0) break
  }
  return kept
}

function isCollection(value: unknown): value is object {
  return (
    typeof value === "object" &&
    value !== null &&
    !(inheritsFromDate(value) || value instanceof Uint8Array || value instanceof OpaqueValue)
  )
}
