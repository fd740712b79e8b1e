// Replicas store these bytes, and vote on the texts. Change either only with `SEMANTICS_VERSION`.

/** The key of a table's entry. Numbers sort first, then strings by code point, then arrays part by part. */
export type TableKey = string | number | ReadonlyArray<string | number>

/** The half-open range of encoded keys from `low` to `high`. */
export interface KeyRange {
  readonly low: string
  readonly high: string
}

/** Sorts after every byte. */
const AFTER_BYTES = "\u0100"

export const ALL_KEYS: KeyRange = { low: "", high: AFTER_BYTES }

/** The size limit of a key, without its tag and its terminator. */
export const KEY_BYTES_MAX = 512

const Tag = { End: "\0", Number: "\u0001", String: "\u0002", Array: "\u0003" } as const

/**
 * Returns a key's bytes as Latin-1 text, which sorts as the keys do. Returns undefined for a value that is no key.
 * Only a `"bound"` may be infinite.
 */
export function encodeKey(key: unknown, use: "key" | "bound" = "key"): string | undefined {
  if (!Array.isArray(key)) return encodePart(key, use)
  let text: string = Tag.Array
  for (const item of key) {
    const part = encodePart(item, use)
    if (part === undefined) return undefined
    text += part
  }
  return text + Tag.End
}

export function keyBytesOf(encoded: string): number {
  return encoded.length - 2
}

export function decodeKey(text: string): TableKey {
  const isArray = text[0] === Tag.Array
  const parts: Array<string | number> = []
  for (let at = isArray ? 1 : 0; at < text.length && text[at] !== Tag.End;) {
    const end = text[at] === Tag.Number ? at + 9 : text.indexOf(Tag.End, at) + 1 || text.length
    parts.push(
      text[at] === Tag.Number ? decodeNumber(text, at + 1) : decodeString(text.slice(at + 1, end - 1)),
    )
    at = end
  }
  return isArray ? parts : (parts[0] ?? "")
}

/** Returns the keys that satisfy all of these bounds, which are encoded. */
export function keyRangeOf(
  bounds: Readonly<Record<"gt" | "gte" | "lt" | "lte" | "prefix", string | undefined>>,
): KeyRange {
  const { gt, gte = "", lt = AFTER_BYTES, lte, prefix = "" } = bounds
  const start = prefix[0] === Tag.Number ? prefix : prefix.slice(0, -1)
  const lows = [gte, start, gt === undefined ? "" : gt + Tag.End]
  const highs = [lt, start + AFTER_BYTES, lte === undefined ? AFTER_BYTES : lte + Tag.End]
  return { low: lows.reduce((a, b) => (a > b ? a : b)), high: highs.reduce((a, b) => (a < b ? a : b)) }
}

const float = Buffer.alloc(8)

function encodePart(part: unknown, use: "key" | "bound"): string | undefined {
  if (typeof part === "string") {
    if (!part.isWellFormed()) return undefined
    // UTF-8 has no byte 255. Adding one frees the zero for the terminator.
    return Tag.String + shifted(Buffer.from(part), 1).toString("latin1") + Tag.End
  }
  if (typeof part !== "number" || (use === "key" ? !Number.isFinite(part) : Number.isNaN(part)))
    return undefined
  float.writeDoubleBE(part + 0) // −0 becomes 0
  flip(part < 0 ? "negative" : "positive")
  return Tag.Number + float.toString("latin1")
}

function decodeNumber(text: string, start: number): number {
  for (let i = 0; i < 8; i++) float[i] = text.charCodeAt(start + i)
  flip(text.charCodeAt(start) < 128 ? "negative" : "positive")
  return float.readDoubleBE()
}

function decodeString(text: string): string {
  return shifted(Buffer.from(text, "latin1"), -1).toString()
}

/** Converts between IEEE 754 and a form whose bytes sort as the numbers do. */
function flip(sign: "negative" | "positive"): void {
  if (sign === "positive") float[0] = (float[0] ?? 0) ^ 128
  else for (let i = 0; i < 8; i++) float[i] = (float[i] ?? 0) ^ 255
}

function shifted(bytes: Buffer, by: number): Buffer {
  for (let i = 0; i < bytes.length; i++) bytes[i] = (bytes[i] ?? 0) + by
  return bytes
}
