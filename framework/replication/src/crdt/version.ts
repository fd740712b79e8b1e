import { type ByteReader, type ByteWriter, invariant, Malformed, type ReplicaId } from "@lockstep/core"

/** A replica in one life of its disk, such as "r0~k3f9". A disk that may have lost something of what was sent begins another life. */
export type Writer = string & { readonly "~brand": "Writer" }

export const Writer = (replica: ReplicaId, life: string): Writer => {
  if (LIFE.test(life)) return `${replica}~${life}` as Writer // checked
  throw new TypeError(`a life ${JSON.stringify(life)} must be 1 to 32 letters and digits`)
}

const LIFE = /^[A-Za-z0-9]{1,32}$/
const WRITER = /^[A-Za-z0-9_-]{1,64}~[A-Za-z0-9]{1,32}$/

/** Names one record: what it changed carries this name for as long as it stands. */
export interface Dot {
  readonly writer: Writer
  /** Counts the records of the writer from 1, without gaps. */
  readonly seq: number
}

/** Up to which record of each writer something has been seen. Records of one writer are applied in their order, so there are no exceptions. */
export class VersionVector {
  readonly #last = new Map<Writer, number>()

  /** Throws {@link Malformed}. */
  static decode(reader: ByteReader): VersionVector {
    const vector = new VersionVector()
    let before = ""
    for (let count = reader.count(); count > 0; count--) {
      const writer = readWriter(reader)
      const seq = reader.varint()
      if (writer <= before || seq === 0) throw new Malformed("a version vector is not in its only form")
      vector.#last.set(writer, seq)
      before = writer
    }
    return vector
  }

  encode(writer: ByteWriter): void {
    const entries = this.entries()
    writer.varint(entries.length)
    for (const [name, seq] of entries) {
      writer.string(name)
      writer.varint(seq)
    }
  }

  get isEmpty(): boolean {
    return this.#last.size === 0
  }

  /** The last record of the writer that was seen; 0 if none was. */
  last(writer: Writer): number {
    return this.#last.get(writer) ?? 0
  }

  has({ writer, seq }: Dot): boolean {
    return seq <= this.last(writer)
  }

  covers(other: VersionVector): boolean {
    for (const [writer, seq] of other.#last) if (seq > this.last(writer)) return false
    return true
  }

  /** The next record of its writer has been seen. */
  advance({ writer, seq }: Dot): void {
    invariant(seq === this.last(writer) + 1, "records of one writer are applied without gaps")
    this.#last.set(writer, seq)
  }

  /** This record counts as seen, and all of its writer before it. */
  raise(dot: Dot): void {
    if (!this.has(dot)) this.#last.set(dot.writer, dot.seq)
  }

  /** What either has seen. */
  merge(other: VersionVector): void {
    for (const [writer, seq] of other.#last) if (seq > this.last(writer)) this.#last.set(writer, seq)
  }

  /** What both have seen. */
  meet(other: VersionVector): VersionVector {
    const common = new VersionVector()
    for (const [writer, seq] of this.#last) {
      const last = Math.min(seq, other.last(writer))
      if (last > 0) common.#last.set(writer, last)
    }
    return common
  }

  /** Its entries that are ahead of `since`: merged into that, they give what both have seen. */
  difference(since: VersionVector): VersionVector {
    const ahead = new VersionVector()
    for (const [writer, seq] of this.#last) if (seq > since.last(writer)) ahead.#last.set(writer, seq)
    return ahead
  }

  copy(): VersionVector {
    return this.difference(new VersionVector())
  }

  /** In the order of the writers' names. */
  entries(): ReadonlyArray<readonly [Writer, number]> {
    return [...this.#last].toSorted(([a], [b]) => (a < b ? -1 : 1))
  }
}

/** Throws {@link Malformed}. */
export function readWriter(reader: ByteReader): Writer {
  const name = reader.string()
  if (!WRITER.test(name)) throw new Malformed(`${JSON.stringify(name.slice(0, 64))} is no writer`)
  return name as Writer // just checked
}
