/** Maximum number of parts, because the count that a peer claims is untrusted. */
const PARTS_MAX = 64 * 1024

/** Reassembles bytes that arrive in parts, in any order. */
export class PartAssembler {
  /** Total number of parts expected. */
  readonly count: number
  readonly #received = new Map<number, Uint8Array>()

  constructor(count: number) {
    this.count = count
  }

  /** Adds a part. Returns false if it is a duplicate or out of range. */
  add(part: number, bytes: Uint8Array): boolean {
    if (part >= this.count || this.count > PARTS_MAX || this.#received.has(part)) return false
    this.#received.set(part, bytes)
    return true
  }

  /** Index of the first part that has not arrived. */
  get firstMissing(): number {
    let part = 0
    while (this.#received.has(part)) part++
    return part
  }

  /** Returns the joined bytes; undefined until all parts have arrived. */
  whole(): Buffer | undefined {
    if (this.#received.size < this.count) return undefined
    return Buffer.concat([...this.#received].toSorted(([a], [b]) => a - b).map(([, bytes]) => bytes))
  }
}
