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

/** The record that a change came with. */
export interface Origin {
  readonly dot: Dot
  readonly stamp: Stamp
  /** What its commands saw: all that was applied to the row that they ran on. */
  readonly after: VersionVector
}

/** An assignment that no longer counts, although whoever made the one that does had not seen it. */
export interface Lost {
  readonly field: string
  readonly value: Canonical
  readonly writer: Writer
  /** Who wrote what counts instead. */
  readonly to: Writer
}

/** What one actor is, in a mode whose replicas write without asking each other. */
export class Document {
  /** Shared by a document and its copies: the key for caches of what is expensive to derive from them. */
  readonly lineage: object
  #fields: Places

  private constructor(fields: Places, lineage: object = {}) {
    this.#fields = fields
    this.lineage = lineage
  }

  static empty(): Document {
    return new Document(Places.EMPTY)
  }

  /** Throws {@link Malformed} for bytes that {@link encode} does not write. */
  static decode(bytes: Uint8Array): Document {
    return new Document(decodePlaces(bytes))
  }

  /** Equal documents are equal bytes. */
  encode(): Buffer {
    return encodePlaces(this.#fields)
  }

  /** Takes constant time. What is done to either of the two leaves the other as it is. */
  copy(): Document {
    return new Document(this.#fields, this.lineage)
  }

  get isEmpty(): boolean {
    return this.#fields.isEmpty
  }

  /** What stands there, by the names of the fields. */
  get fields(): Places {
    return this.#fields
  }

  /**
   * Applies what the commands of a record did. All that they saw is applied here already. Yields what concurrent assignments lost.
   * Throws {@link Malformed}, and has changed nothing then.
   */
  apply(operations: Uint8Array, origin: Origin): ReadonlyArray<Lost> {
    const lost: Array<Lost> = []
    for (const [name, change] of decodeChanges(operations)) {
      const losses: Array<Loss> = []
      if (kindOf(name) === Kind.Counter) this.#count(name, change, origin)
      else this.#fields = applyTo(this.#fields, name, change, origin, losses)
      for (const [part, to] of losses) {
        const value = valueOf(part.value as string) // of an assignment
        lost.push({ field: keyOf(name) as string, value, writer: part.writer, to: to.writer }) // a field
      }
    }
    return lost
  }

  /** Nobody can remove a field, so nobody needs to know which increments of a counter somebody saw there. */
  #count(name: PlaceName, { value }: Change, { dot }: Origin): void {
    const place = this.#fields.at(name)
    if (!(place instanceof Parts) || value === undefined) return
    const part = { writer: dot.writer, seq: dot.seq, value, ms: 0, count: 0, isStable: true }
    this.#fields = this.#fields.with(name, place.plus(part))
  }

  /** Joins the state of a replica that has seen `theirs`; this one has seen `ours`. */
  merge(other: Document, ours: VersionVector, theirs: VersionVector): void {
    this.#fields = this.#fields.merged(other.#fields, ours, theirs)
  }

  /** What every replica has seen need not be told apart any more. No value changes. */
  fold(stable: VersionVector): void {
    this.#fields = this.#fields.folded(stable)
  }

  /** Like `fold`, for counters only. */
  foldCounters(stable: Seen): void {
    this.#fields = foldCounters(this.#fields, stable)
  }

  /** Folding as an operation, which comes to the same everywhere even if somebody writes without having seen `stable`. Changes nothing. */
  planFolds(stable: VersionVector): Buffer {
    return encodePlaces(planFolds(this.#fields, stable))
  }

  /** All that the planner had seen is applied here already. Throws {@link Malformed}. */
  applyFolds(stable: VersionVector, plan: Uint8Array): void {
    this.#fields = applyFolds(this.#fields, stable, decodePlaces(plan))
  }
}

/** What no longer counts, and what counts instead. */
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
