const ITEMS_MAX = 4096
const BYTES_MAX = 2 * 1024 * 1024

/**
 * A ring buffer with copies of the latest items, by log position. Adding allocates nothing. Retaining the
 * original buffers instead would delay the reuse of their memory, which is slower.
 */
export class RecentBytes {
  readonly #bytes = Buffer.allocUnsafeSlow(BYTES_MAX)
  readonly #seqs = new Float64Array(ITEMS_MAX)
  readonly #timesNs = new BigInt64Array(ITEMS_MAX)
  /** Each item's offset, counted from the first byte ever written. */
  readonly #starts = new Float64Array(ITEMS_MAX)
  readonly #lengths = new Float64Array(ITEMS_MAX)
  #written = 0

  add(seq: number, bytes: Uint8Array, timeNs: bigint): void {
    const { length } = bytes
    if (length > BYTES_MAX) return
    const left = BYTES_MAX - (this.#written % BYTES_MAX)
    const start = this.#written + (length > left ? left : 0) // an item never wraps
    this.#bytes.set(bytes, start % BYTES_MAX)
    this.#written = start + length
    const slot = seq % ITEMS_MAX
    this.#seqs[slot] = seq
    this.#timesNs[slot] = timeNs
    this.#starts[slot] = start
    this.#lengths[slot] = length
  }

  /** Returns a view that is valid until the next `add()`, or undefined if the item was overwritten. */
  find(seq: number): { readonly bytes: Buffer; readonly timeNs: bigint } | undefined {
    const slot = seq % ITEMS_MAX
    const [start = 0, length = 0, timeNs = 0n] = [
      this.#starts[slot],
      this.#lengths[slot],
      this.#timesNs[slot],
    ]
    if (seq === 0 || this.#seqs[slot] !== seq || this.#written - start > BYTES_MAX) return undefined
    return { bytes: this.#bytes.subarray(start % BYTES_MAX, (start % BYTES_MAX) + length), timeNs }
  }

  clear(): void {
    this.#seqs.fill(0)
  }
}
