/**
 * A map from well-formed strings to safe integers from 0 on, whose entries are bytes outside the heap. Each look-up
 * searches all of them, so it suits one hash bucket of a larger map. Entries keep the order of their insertion.
 */
export class PackedMap {
  /** No value is less than this. */
  floor = Number.POSITIVE_INFINITY
  /** Each entry is a key in UTF-8 between two marks, and a value with seven bits per byte. Neither contains a mark. */
  #bytes: Buffer = NO_BYTES
  #length = 0

  get isEmpty(): boolean {
    return this.#length === 0
  }

  get(key: string): number | undefined {
    const marked = markedKey(key)
    const at = this.#find(marked)
    return at < 0 ? undefined : this.#valueAt(at + marked.length)
  }

  /** Returns true if the key is new. */
  set(key: string, value: number): boolean {
    const marked = markedKey(key)
    const found = this.#find(marked)
    const start = (found < 0 ? this.#length : found) + marked.length
    if (found < 0) {
      if (start + VALUE_BYTES > this.#bytes.length) this.#resize(start + VALUE_BYTES)
      this.#bytes.set(marked, this.#length)
      this.#length = start + VALUE_BYTES
    }
    for (let i = 0, rest = value; i < VALUE_BYTES; i++, rest = Math.floor(rest / 128))
      this.#bytes[start + i] = rest % 128
    this.floor = Math.min(this.floor, value)
    return found < 0
  }

  delete(key: string): boolean {
    const marked = markedKey(key)
    const [at, size] = [this.#find(marked), marked.length + VALUE_BYTES]
    if (at < 0) return false
    this.#bytes.copyWithin(at, at + size, this.#length)
    this.#length -= size
    if (2 * this.#length < this.#bytes.length) this.#resize(this.#length)
    return true
  }

  /** Returns the entries whose values are at most `valueMax`. */
  entries(valueMax = Number.POSITIVE_INFINITY): Array<readonly [key: string, value: number]> {
    const entries: Array<readonly [string, number]> = []
    if (valueMax < this.floor) return entries
    this.floor = Number.POSITIVE_INFINITY
    for (let start = 0; start < this.#length;) {
      const end = this.#bytes.indexOf(Mark.End, start)
      const value = this.#valueAt(end + 1)
      if (value <= valueMax) entries.push([this.#bytes.toString("utf8", start + 1, end), value])
      this.floor = Math.min(this.floor, value)
      start = end + 1 + VALUE_BYTES
    }
    return entries
  }

  #find(marked: Buffer): number {
    const at = this.#bytes.indexOf(marked)
    return at < this.#length ? at : -1
  }

  #valueAt(start: number): number {
    let value = 0
    for (let i = VALUE_BYTES - 1; i >= 0; i--) value = 128 * value + (this.#bytes[start + i] ?? 0)
    return value
  }

  #resize(length: number): void {
    const bytes = Buffer.alloc(Math.ceil(1.25 * length))
    this.#bytes.copy(bytes, 0, 0, this.#length)
    this.#bytes = bytes
  }
}

const Mark = { Start: 0xfe, End: 0xff } as const
const VALUE_BYTES = 8
const NO_BYTES = Buffer.alloc(0)

function markedKey(key: string): Buffer {
  const bytes = Buffer.from(` ${key} `)
  bytes[0] = Mark.Start
  bytes[bytes.length - 1] = Mark.End
  return bytes
}
