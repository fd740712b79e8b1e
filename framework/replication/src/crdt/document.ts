import type { Canonical } from "@lockstep/core"
import { type Change, decodeChanges } from "./change.ts"
import { compareStamps, type Stamp } from "./clock.ts"
import { decodePlaces, encodePlaces } from "./document-format.ts"
import { applyFolds, foldCounters, planFolds } from "./folds.ts"
import { Kind } from "./kind.ts"
import { type Part, Parts, type Seen } from "./parts.ts"
import { keyOf, kindOf, type Place, type PlaceName, Places } from "./places.ts"
import { valueOf } from "./text.ts"
import type { Dot, VersionVector, Writer } from "./version.ts"

/** Identity and causal context of the record that carries a change. */
export interface Origin {
  readonly dot: Dot
  readonly stamp: Stamp
  /** Causal context: the version of the row that the record's commands ran on. */
  readonly after: VersionVector
}

/** A last-write-wins assignment that lost to a concurrent assignment. */
export interface Lost {
  readonly field: string
  readonly value: Canonical
  readonly writer: Writer
  /** Writer of the winning assignment. */
  readonly to: Writer
}

/** The state of one actor as a tree of CRDT nodes. Used in the modes in which replicas write concurrently. */
export class Document {
  /**
   * Identity shared by a document and its copies. Used as the cache key for data that is expensive to derive
   * from them.
   */
  readonly lineage: object
  #fields: Places

  private constructor(fields: Places, lineage: object = {}) {
    this.#fields = fields
    this.lineage = lineage
  }

  static empty(): Document {
    return new Document(Places.EMPTY)
  }

  /** Throws {@link Malformed} for any bytes that {@link encode} would not produce. */
  static decode(bytes: Uint8Array): Document {
    return new Document(decodePlaces(bytes))
  }

  /** Encodes canonically: equal documents give equal bytes. */
  encode(): Buffer {
    return encodePlaces(this.#fields)
  }

  /** Returns an independent copy in constant time. */
  copy(): Document {
    return new Document(this.#fields, this.lineage)
  }

  get isEmpty(): boolean {
    return this.#fields.isEmpty
  }

  /** The root node, which has one child per actor field. */
  get fields(): Places {
    return this.#fields
  }

  /**
   * Applies a record's encoded changes. All the record's causal dependencies must already be applied. Returns
   * the assignments that lost to concurrent ones. Throws {@link Malformed} without changing the document.
   */
  apply(operations: Uint8Array, origin: Origin): ReadonlyArray<Lost> {
    const lost: Array<Lost> = []
    for (const [name, change] of decodeChanges(operations)) {
      const losses: Array<Loss> = []
      if (kindOf(name) === Kind.Counter) this.#count(name, change, origin)
      else this.#fields = applyTo(this.#fields, name, change, origin, losses)
      for (const [part, to] of losses) {
        const value = valueOf(part.value as string) // not a counter
        lost.push({ field: keyOf(name) as string, value, writer: part.writer, to: to.writer }) // a field name
      }
    }
    return lost
  }

  /**
   * Adds to a top-level counter. A field cannot be removed, so its increments are summed immediately instead
   * of being tracked per record.
   */
  #count(name: PlaceName, { value }: Change, { dot }: Origin): void {
    const place = this.#fields.at(name)
    if (!(place instanceof Parts) || value === undefined) return
    const part = { writer: dot.writer, seq: dot.seq, value, ms: 0, count: 0, isStable: true }
    this.#fields = this.#fields.with(name, place.plus(part))
  }

  /**
   * Merges in another replica's document. `ours` and `theirs` are the version vectors of the two documents.
   */
  merge(other: Document, ours: VersionVector, theirs: VersionVector): void {
    this.#fields = this.#fields.merged(other.#fields, ours, theirs)
  }

  /** Drops the history of records that every replica has seen. Visible values do not change. */
  fold(stable: VersionVector): void {
    this.#fields = this.#fields.folded(stable)
  }

  /** Like `compact`, but only for counters. */
  foldCounters(stable: Seen): void {
    this.#fields = foldCounters(this.#fields, stable)
  }

  /**
   * Encodes a compaction as a plan to replicate, without changing the document. The plan gives the same
   * result on every replica, even if a replica writes without having seen `stable`.
   */
  planFolds(stable: VersionVector): Buffer {
    return encodePlaces(planFolds(this.#fields, stable))
  }

  /**
   * Applies a plan from `planCompaction`. All records that the planner had seen must already be applied.
   * Throws {@link Malformed}.
   */
  applyFolds(stable: VersionVector, plan: Uint8Array): void {
    this.#fields = applyFolds(this.#fields, stable, decodePlaces(plan))
  }
}

/** A losing assignment and the concurrent assignment that beat it. */
type Loss = readonly [Part, to: Part]

function applyTo(
  places: Places,
  name: PlaceName,
  { clears, value, inner }: Change,
  origin: Origin,
  losses: Array<Loss>,
): Places {
  let place: Place = clears ? places.at(name).without(origin.after) : places.at(name)
  if (place instanceof Places)
    for (const [within, change] of inner ?? []) place = applyTo(place, within, change, origin, losses)
  else if (value !== undefined) place = putInto(place, value, origin, losses)
  return places.with(name, place)
}

function putInto(place: Parts, value: bigint | string, { dot, stamp }: Origin, losses: Array<Loss>): Parts {
  const isTimed = place.kind === Kind.LastWrite
  const part: Part = {
    writer: dot.writer,
    seq: dot.seq,
    value,
    ms: isTimed ? stamp.ms : 0,
    count: isTimed ? stamp.count : 0,
    isStable: false,
  }
  if (isTimed)
    for (const other of place.all) losses.push(compareStamps(other, part) < 0 ? [other, part] : [part, other])
  return place.with(part)
}
