import { Malformed } from "./bytes.ts"
import { addScaledBytes, invertMatrix, type Matrix, multiplyMatrices, power } from "./galois-field.ts"

/** Maximum number of data and parity shards combined. */
export const SHARDS_MAX = 255

/**
 * A Reed–Solomon code with `data` + `parity` shards, any `data` of which restore the input. With one data
 * shard, every shard is a full copy.
 *
 * The encoding matrix is a Vandermonde matrix multiplied by the inverse of its top square. The code is
 * therefore systematic (data shards are consecutive pieces of the input), and any `data` rows are invertible
 * (Plank 1997, corrected by Plank and Ding 2003). Backblaze's and Klaus Post's libraries use the same matrix
 * and can read these shards.
 *
 * The code repairs missing shards but does not detect corrupt ones. Verify the restored bytes against a
 * digest.
 */
export class ErasureCode {
  readonly data: number
  readonly parity: number
  /**
   * The encoding matrix: row i computes shard i from the data shards. Identity rows come first, then parity
   * rows.
   */
  readonly #rows: Matrix

  constructor(options: { readonly data: number; readonly parity: number }) {
    const { data, parity } = options
    if (!Number.isSafeInteger(data) || data < 1)
      throw new RangeError(
        `\`data\` (the number of data shards) must be a positive integer, got ${String(data)}`,
      )
    if (!Number.isSafeInteger(parity) || parity < 0)
      throw new RangeError(
        `\`parity\` (the number of parity shards) must be a non-negative integer, got ${String(parity)}`,
      )
    if (data + parity > SHARDS_MAX)
      throw new RangeError(`\`data\` (${data}) plus \`parity\` (${parity}) must be at most ${SHARDS_MAX}`)
    this.data = data
    this.parity = parity
    const vandermonde = Array.from({ length: data + parity }, (_, row) =>
      Uint8Array.from({ length: data }, (__, column) => power(row, column)),
    )
    this.#rows = multiplyMatrices(vandermonde, invertMatrix(vandermonde.slice(0, data)))
  }

  /**
   * Splits the bytes into equally long shards: data first, then parity. The data shards hold the input
   * followed by an end marker, so its length needs no header. With one data shard, no marker is added.
   */
  encode(bytes: Uint8Array): ReadonlyArray<Buffer> {
    if (this.data === 1) return this.#rows.map(() => Buffer.from(bytes)) // every coefficient is one
    const marked = mark(bytes, this.data)
    const length = marked.length / this.data
    const shards = Array.from({ length: this.data }, (_, i) => marked.subarray(i * length, (i + 1) * length))
    return [...shards, ...this.#rows.slice(this.data).map((row) => combine(row, shards))]
  }

  /**
   * Restores the bytes from any `data` shards, keyed by shard index. Given more, uses the lowest indexes.
   * Throws {@link Malformed} if there are too few shards, or if `encode` could not have produced them.
   */
  decode(shards: ReadonlyMap<number, Uint8Array>): Buffer {
    const given = [...shards].toSorted(([a], [b]) => a - b)
    for (const [index] of given)
      if (!Number.isInteger(index) || index < 0 || index >= this.#rows.length)
        throw new Malformed(
          `shard index ${index} is out of range for a code with ${this.#rows.length} shards`,
        )
    if (given.length < this.data)
      throw new Malformed(`decoding needs ${this.data} shards, but only ${given.length} are available`)
    const length = given[0]?.[1].length ?? 0
    if (given.some(([, shard]) => shard.length !== length))
      throw new Malformed("the erasure-coded shards must all have the same length")
    const restored = this.#restore(given.slice(0, this.data))
    return this.data === 1 ? restored : unmark(restored, this.data)
  }

  /** Returns the concatenated data shards, computing only the missing ones. */
  #restore(given: ReadonlyArray<readonly [index: number, shard: Uint8Array]>): Buffer {
    const known = new Map(given)
    const shards = given.map(([, shard]) => shard)
    const isWhole = given.every(([index]) => index < this.data)
    const inverted = isWhole
      ? []
      : invertMatrix(given.map(([index]) => this.#rows[index] ?? new Uint8Array()))
    return Buffer.concat(
      Array.from(
        { length: this.data },
        (_, i) => known.get(i) ?? combine(inverted[i] ?? new Uint8Array(), shards),
      ),
    )
  }
}

/** Returns the linear combination of the shards with these coefficients. */
function combine(factors: Uint8Array, shards: ReadonlyArray<Uint8Array>): Buffer {
  const sum = Buffer.alloc(shards[0]?.length ?? 0)
  for (const [i, shard] of shards.entries()) addScaledBytes(sum, factors[i] ?? 0, shard)
  return sum
}

/** The end marker. Padding is zeros, so the marker is the last non-zero byte. */
const END = 0x80

/** Appends the end marker, then pads with zeros to a multiple of `pieces`. */
function mark(bytes: Uint8Array, pieces: number): Buffer {
  const marked = Buffer.alloc(Math.ceil((bytes.length + 1) / pieces) * pieces)
  marked.set(bytes)
  marked[bytes.length] = END
  return marked
}

function unmark(marked: Buffer, pieces: number): Buffer {
  const end = marked.findLastIndex((byte) => byte !== 0)
  if (marked[end] !== END || marked.length - end > pieces)
    throw new Malformed(
      "the bytes decoded from the shards have no end marker: a shard is corrupt, or was encoded with different `data` and `parity` counts",
    )
  return marked.subarray(0, end)
}
