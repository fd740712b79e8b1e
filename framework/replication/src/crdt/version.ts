import { type ByteReader, type ByteWriter, invariant, Malformed, type ReplicaId } from "@lockstep/core"
import { type Codec, text } from "@lockstep/core/codec"

/**
 * Identifies the author of replicated writes, such as "r0~k3f9". The id is a replica id plus a suffix. A
 * replica takes a new suffix if its disk may have lost writes that the replica had already sent to its peers.
 * The new suffix prevents the replica from reusing the ids of those writes.
 */
export type WriterId = string & { readonly "~brand": "Writer" }

export const WriterId = (replica: ReplicaId, incarnation: string): WriterId => {
  if (INCARNATION_PATTERN.test(incarnation)) return `${replica}~${incarnation}` as WriterId // just validated
  throw new TypeError(
    `Invalid incarnation id ${JSON.stringify(incarnation)} (the id of one run of a replica process). Expected 1 to 32 letters and digits.`,
  )
}

const INCARNATION_PATTERN = /^[A-Za-z0-9]{1,32}$/
const WRITER_ID_PATTERN = /^[A-Za-z0-9_-]{1,64}~[A-Za-z0-9]{1,32}$/

/**
 * The unique id of one replicated write (a record): the id of the writer, and the write's sequence number at
 * that writer. Every value that the write stores is tagged with this id.
 */
export interface Dot {
  readonly writer: WriterId
  /** Sequence number among the writer's records. Starts at 1 and has no gaps. */
  readonly seq: number
}

/**
 * The sequence number of the last record seen from each writer. A writer's records are applied in order, so
 * all earlier ones have been seen too.
 */
export class VersionVector {
  readonly #last = new Map<WriterId, number>()

  /** Reads an encoded version vector. Throws {@link Malformed} if the bytes are invalid. */
  static decode(reader: ByteReader): VersionVector {
    const vector = new VersionVector()
    let before = ""
    for (let count = reader.count(); count > 0; count--) {
      const writer = readWriterId(reader)
      const seq = reader.varint()
      if (writer <= before || seq === 0)
        throw new Malformed("invalid version vector: the writers are not sorted, or a sequence number is 0")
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

  /** Returns the sequence number of the last record seen from `writer`, or 0 if there is none. */
  last(writer: WriterId): number {
    return this.#last.get(writer) ?? 0
  }

  has({ writer, seq }: Dot): boolean {
    return seq <= this.last(writer)
  }

  covers(other: VersionVector): boolean {
    for (const [writer, seq] of other.#last) if (seq > this.last(writer)) return false
    return true
  }

  /** Marks a record as seen. The record must be its writer's next one. */
  advance({ writer, seq }: Dot): void {
    invariant(
      seq === this.last(writer) + 1,
      "journal records from the same writer must be applied in order, without gaps",
    )
    this.#last.set(writer, seq)
  }

  /** Marks a record and all earlier records of its writer as seen. */
  raise(dot: Dot): void {
    if (!this.has(dot)) this.#last.set(dot.writer, dot.seq)
  }

  /**
   * Raises each entry of this vector to the corresponding entry of `other`, if that entry is higher
   * (pointwise maximum).
   */
  merge(other: VersionVector): void {
    for (const [writer, seq] of other.#last) if (seq > this.last(writer)) this.#last.set(writer, seq)
  }

  /** Returns the pointwise minimum (intersection) of both vectors. */
  meet(other: VersionVector): VersionVector {
    const common = new VersionVector()
    for (const [writer, seq] of this.#last) {
      const last = Math.min(seq, other.last(writer))
      if (last > 0) common.#last.set(writer, last)
    }
    return common
  }

  /**
   * Returns a vector with only those entries of this vector that are higher than the same writer's entry in
   * `since`. Merging the result into `since` has the same effect as merging this whole vector.
   */
  difference(since: VersionVector): VersionVector {
    const ahead = new VersionVector()
    for (const [writer, seq] of this.#last) if (seq > since.last(writer)) ahead.#last.set(writer, seq)
    return ahead
  }

  copy(): VersionVector {
    return this.difference(new VersionVector())
  }

  /** Returns the entries sorted by writer id. */
  entries(): ReadonlyArray<readonly [WriterId, number]> {
    return [...this.#last].toSorted(([a], [b]) => (a < b ? -1 : 1))
  }
}

/** Reads and validates a writer id. Throws {@link Malformed}. */
export function readWriterId(reader: ByteReader): WriterId {
  const name = reader.string()
  if (!WRITER_ID_PATTERN.test(name))
    throw new Malformed(`invalid writer id ${JSON.stringify(name.slice(0, 64))}`)
  return name as WriterId // just validated
}

export const writerId: Codec<WriterId> = { ...text, read: readWriterId }
export const versionVector: Codec<VersionVector> = {
  write: (to, value) => value.encode(to),
  read: (from) => VersionVector.decode(from),
}
