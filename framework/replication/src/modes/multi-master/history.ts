import type { ByteReader, ByteWriter } from "@lockstep/core"
import { type Dot, VersionVector, type Writer } from "../../crdt/version.ts"
import type { Run } from "./message.ts"

/** Runs of one writer that are remembered. Records from before these are known by their numbers alone. */
const RUNS_MAX = 16

/** From this record on, a writer's records were made in this run. */
interface Start {
  readonly seq: number
  readonly run: Run
}

/**
 * A version vector that also says in which runs its records were made. Where every disk has lost a record, its writer gives the number to another one, in a later
 * run; a caller who remembers the first must not take the second for it. (Raft tells entries of one index apart by their terms.)
 */
export class History {
  readonly vector: VersionVector
  /** In ascending order. */
  readonly #starts = new Map<Writer, ReadonlyArray<Start>>()

  constructor(vector = new VersionVector()) {
    this.vector = vector
  }

  /** Throws {@link Malformed}. */
  static decode(reader: ByteReader): History {
    const history = new History(VersionVector.decode(reader))
    for (const [name] of history.vector.entries()) {
      const starts: Array<Start> = []
      for (let left = reader.count(); left > 0; left--)
        starts.push({ seq: reader.varint(), run: reader.string() })
      history.#starts.set(name, starts)
    }
    return history
  }

  encode(writer: ByteWriter): void {
    this.vector.encode(writer)
    for (const [name] of this.vector.entries()) {
      const starts = this.#starts.get(name) ?? []
      writer.varint(starts.length)
      for (const { seq, run } of starts) {
        writer.varint(seq)
        writer.string(run)
      }
    }
  }

  /** The next record of its writer has been seen. */
  advance(dot: Dot, run: Run): void {
    this.vector.advance(dot)
    const starts = this.#starts.get(dot.writer) ?? []
    if (starts.at(-1)?.run !== run)
      this.#starts.set(dot.writer, [...starts, { seq: dot.seq, run }].slice(-RUNS_MAX))
  }

  /** Whether it has the very records that the other has. */
  covers(other: History): boolean {
    if (!this.vector.covers(other.vector)) return false
    for (const [writer, starts] of other.#starts) {
      const [ours, theirs] = [this.#startOf(writer, other.vector.last(writer)), starts.at(-1)]
      if (ours !== undefined && theirs !== undefined && ours.run !== theirs.run) return false
    }
    return true
  }

  /** Of each writer, it takes the longer history. */
  merge(other: History): void {
    for (const [writer, starts] of other.#starts)
      if (other.vector.last(writer) > this.vector.last(writer)) this.#starts.set(writer, starts)
    this.vector.merge(other.vector)
  }

  /** A copy that goes no further than this vector. */
  upTo(vector: VersionVector, runsMax = RUNS_MAX): History {
    const part = new History(this.vector.meet(vector))
    for (const [writer, starts] of this.#starts) {
      const last = part.vector.last(writer)
      if (last > 0) part.#starts.set(writer, starts.filter(({ seq }) => seq <= last).slice(-runsMax))
    }
    return part
  }

  /** Likewise, with no more than a caller's session needs: the run of each writer's last record. */
  sessionAt(vector: VersionVector): History {
    return this.upTo(vector, 1)
  }

  #startOf(writer: Writer, seq: number): Start | undefined {
    return this.#starts.get(writer)?.findLast((start) => start.seq <= seq)
  }
}
