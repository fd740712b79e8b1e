import type { ByteReader, ByteWriter } from "@lockstep/core"
import { type Codec, list, struct, text, varint } from "@lockstep/core/codec"
import { type Dot, VersionVector, type WriterId } from "../../crdt/version.ts"
import type { IncarnationId } from "./message.ts"

/**
 * Maximum number of incarnations that a history remembers for each writer. Records from older incarnations
 * are compared by sequence number only.
 */
const INCARNATIONS_MAX = 16

/** Marks that a writer's records from `seq` onwards were created by incarnation `run`. */
interface IncarnationStart {
  readonly seq: number
  readonly run: IncarnationId
}

const incarnationStarts = list(struct({ seq: varint, run: text }))

/**
 * A version vector that also tracks which incarnation of a replica created each record.
 *
 * If a record is lost from every disk, a later incarnation of the same replica reuses its sequence number.
 * The incarnation id lets a client that observed the lost record tell the two records apart. Raft uses terms
 * in the same way to distinguish entries at one index.
 */
export class CausalHistory {
  readonly vector: VersionVector
  /**
   * For each writer, the sequence numbers at which a new incarnation of the writer began to create records,
   * in ascending order.
   */
  readonly #starts = new Map<WriterId, ReadonlyArray<IncarnationStart>>()

  constructor(vector = new VersionVector()) {
    this.vector = vector
  }

  /** Reads a history written by `encode()`. Throws {@link Malformed} if the bytes are invalid. */
  static decode(reader: ByteReader): CausalHistory {
    const history = new CausalHistory(VersionVector.decode(reader))
    for (const [name] of history.vector.entries()) history.#starts.set(name, incarnationStarts.read(reader))
    return history
  }

  encode(writer: ByteWriter): void {
    this.vector.encode(writer)
    for (const [name] of this.vector.entries()) incarnationStarts.write(writer, this.#starts.get(name) ?? [])
  }

  /**
   * Adds the record `dot`, which must be its writer's next record. `run` identifies the incarnation of the
   * writer that created the record.
   */
  advance(dot: Dot, run: IncarnationId): void {
    this.vector.advance(dot)
    const starts = this.#starts.get(dot.writer) ?? []
    if (starts.at(-1)?.run !== run)
      this.#starts.set(dot.writer, [...starts, { seq: dot.seq, run }].slice(-INCARNATIONS_MAX))
  }

  /**
   * Returns whether this history contains every record of `other`. Two records with the same sequence number
   * are different records if different incarnations of the writer created them.
   */
  covers(other: CausalHistory): boolean {
    if (!this.vector.covers(other.vector)) return false
    for (const [writer, starts] of other.#starts) {
      const [ours, theirs] = [this.#startOf(writer, other.vector.last(writer)), starts.at(-1)]
      if (ours !== undefined && theirs !== undefined && ours.run !== theirs.run) return false
    }
    return true
  }

  /** Merges `other` into this history, keeping the longer history of each writer. */
  merge(other: CausalHistory): void {
    for (const [writer, starts] of other.#starts)
      if (other.vector.last(writer) > this.vector.last(writer)) this.#starts.set(writer, starts)
    this.vector.merge(other.vector)
  }

  /** Returns a copy of this history that contains only the records that `vector` also includes. */
  upTo(vector: VersionVector, incarnationsMax = INCARNATIONS_MAX): CausalHistory {
    const part = new CausalHistory(this.vector.meet(vector))
    for (const [writer, starts] of this.#starts) {
      const last = part.vector.last(writer)
      if (last > 0) part.#starts.set(writer, starts.filter(({ seq }) => seq <= last).slice(-incarnationsMax))
    }
    return part
  }

  /**
   * Returns a compact copy of this history for a client to keep as its session state. The copy covers only
   * the records within `vector`. For each writer, it keeps only the incarnation id of the last record.
   */
  sessionAt(vector: VersionVector): CausalHistory {
    return this.upTo(vector, 1)
  }

  #startOf(writer: WriterId, seq: number): IncarnationStart | undefined {
    return this.#starts.get(writer)?.findLast((start) => start.seq <= seq)
  }
}

export const causalHistoryCodec: Codec<CausalHistory> = {
  write: (to, value) => value.encode(to),
  read: (from) => CausalHistory.decode(from),
}
