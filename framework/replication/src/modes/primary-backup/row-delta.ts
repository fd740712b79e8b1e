import zlib from "node:zlib"
import { asBuffer, ByteReader, ByteWriter, Malformed } from "@lockstep/core"

const { crc32 } = zlib // a named import would fail on old Node versions before the version check runs

// A delta starts with the CRC-32 of the new row. Each step after it holds new bytes, followed by the offset and
// the length of a range of the old row. Deltas know nothing about classes, so any build can apply them.

/**
 * Returns the delta that turns `base` into `row`, or undefined if it would exceed half of `row`. As in rsync, a
 * rolling hash finds the blocks of `base` in `row`. Each match then grows in both directions.
 */
export function createDelta(base: Uint8Array, row: Uint8Array): Buffer | undefined {
  const [from, to] = [asBuffer(base), asBuffer(row)]
  const blocks = new BlockIndex(from)
  const writer = new ByteWriter()
  const bytesMax = to.length / 2
  writer.varint(crc32(to))
  let [done, baseDone] = [0, 0]
  while (done < to.length) {
    // Among similar items, only a block that includes the first differing byte identifies the right one.
    const first = Math.max(0, done + 1 - blocks.size)
    const match = blocks.find(to, { first, last: done + bytesMax - writer.length, expected: baseDone })
    const shift = match === undefined ? from.length - to.length : match.baseAt - match.at
    let start = Math.max(done, match?.at ?? to.length)
    const end = start + commonPrefixLength(from.subarray(start + shift), to.subarray(start))
    while (start > done && from[start + shift - 1] === to[start - 1]) start--
    if (writer.length + start - done > bytesMax) return undefined
    writer.bytes(to.subarray(done, start))
    writer.varint(start + shift)
    writer.varint(end - start)
    ;[done, baseDone] = [end, end + shift]
  }
  return writer.length > bytesMax ? undefined : writer.take()
}

/** Returns the new row. Throws `Malformed` unless it equals the row from which the delta was made. */
export function applyDelta(base: Uint8Array | undefined, delta: Uint8Array): Buffer {
  if (base === undefined) throw new Malformed("a record changes an actor that this replica does not have")
  const reader = new ByteReader(delta)
  const checksum = reader.varint()
  const parts: Array<Uint8Array> = []
  while (reader.remaining > 0) {
    const [added, start, length] = [reader.bytes(), reader.varint(), reader.varint()]
    parts.push(added, base.subarray(start, start + length))
  }
  const row = Buffer.concat(parts)
  if (crc32(row) !== checksum) throw new Malformed("an actor's stored state differs from the primary's")
  return row
}

/** A hash table of the consecutive blocks of a row. Of the blocks that share a slot, it keeps the first. */
class BlockIndex {
  readonly size: number
  readonly #base: Buffer
  readonly #hashes: Int32Array
  readonly #slots: Int32Array
  readonly #slotShift: number
  /** The factor of the byte that leaves the rolling hash. */
  readonly #leaving: number = MULTIPLIER

  constructor(base: Buffer) {
    this.size = Math.min(BLOCK_BYTES_MAX, 4 + Math.floor(Math.sqrt(base.length) / 4))
    this.#base = base
    this.#hashes = new Int32Array(Math.floor(base.length / this.size))
    this.#slotShift = Math.clz32(this.#hashes.length) - 3
    this.#slots = new Int32Array(2 ** (32 - this.#slotShift))
    for (let i = 1; i < this.size; i++) this.#leaving = Math.imul(this.#leaving, MULTIPLIER)
    for (let block = this.#hashes.length - 1; block >= 0; block--) {
      const hash = (this.#hashes[block] = this.#hashAt(base, block * this.size))
      this.#slots[hash >>> this.#slotShift] = block
    }
  }

  /**
   * Finds the first offset of `row`, from `first` to `last`, at which a block starts. Among equal blocks, it prefers
   * the one that follows the offset `expected`.
   */
  find(
    row: Buffer,
    { first, last, expected }: { readonly first: number; readonly last: number; readonly expected: number },
  ): { readonly at: number; readonly baseAt: number } | undefined {
    const { size } = this
    const next = Math.ceil(expected / size)
    const [nextHash, end] = [this.#hashes[next], Math.min(last, row.length - size)]
    let hash = this.#hashAt(row, first)
    for (let at = first; at <= end; at++) {
      const block = hash === nextHash ? next : (this.#slots[hash >>> this.#slotShift] ?? 0)
      const baseAt = block * size
      if (this.#hashes[block] === hash && row.compare(this.#base, baseAt, baseAt + size, at, at + size) === 0)
        return { at, baseAt }
      hash = Math.imul(hash - Math.imul(row[at] ?? 0, this.#leaving) + (row[at + size] ?? 0), MULTIPLIER)
    }
    return undefined
  }

  #hashAt(bytes: Buffer, start: number): number {
    let hash = 0
    for (let at = start, end = start + this.size; at < end; at++)
      hash = Math.imul(hash + (bytes[at] ?? 0), MULTIPLIER)
    return hash
  }
}

/** Two changes that lie less than two blocks apart may be sent together with the bytes between them. */
const BLOCK_BYTES_MAX = 256
const MULTIPLIER = 0x2c1b3c6d
const COMPARED_BYTES = 1024

function commonPrefixLength(a: Buffer, b: Buffer): number {
  const length = Math.min(a.length, b.length)
  let at = 0
  while (
    at + COMPARED_BYTES <= length &&
    a.compare(b, at, at + COMPARED_BYTES, at, at + COMPARED_BYTES) === 0
  )
    at += COMPARED_BYTES
  while (at < length && a[at] === b[at]) at++
  return at
}
