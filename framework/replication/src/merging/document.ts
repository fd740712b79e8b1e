import type { Canonical } from "@lockstep/core"
import { type Change, decodeChanges } from "./change.ts"
import { compareStamps, type Stamp } from "./clock.ts"
import { decodePlaces, encodePlaces } from "./document-format.ts"
import { applyFolds, planFolds } from "./folds.ts"
import { Kind } from "./kind.ts"
import { type Part, Parts, type Seen } from "./parts.ts"
import { keyOf, kindOf, type PlaceName, Places } from "./places.ts"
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
  readonly #fields: Places

  private constructor(fields: Places) {
    this.#fields = fields
  }

  static empty(): Document {
    return new Document(new Places())
  }

  /** Throws {@link Malformed} for bytes that {@link encode} does not write. */
  static decode(bytes: Uint8Array): Document {
    return new Document(decodePlaces(bytes))
  }

  /** Equal documents are equal bytes. */
  encode(): Buffer {
    return encodePlaces(this.#fields)
  }

  /** What is done to either of the two leaves the other as it is. */
  copy(): Document {
    return new Document(this.#fields.copy())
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
      else applyTo(this.#fields, name, change, origin, losses)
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
    if (place instanceof Parts && value !== undefined)
      place.addUp({ writer: dot.writer, seq: dot.seq, value, ms: 0, count: 0, isStable: true })
    this.#fields.prune(name)
  }

  /** Joins the state of a replica that has seen `theirs`; this one has seen `ours`. */
  merge(other: Document, ours: VersionVector, theirs: VersionVector): void {
    this.#fields.merge(other.#fields, ours, theirs)
  }

  /** What every replica has seen need not be told apart any more. No value changes. */
  fold(stable: VersionVector): void {
    this.#fields.fold(stable)
  }

  /** Like `fold`, for counters only. */
  foldCounters(stable: Seen, places = this.#fields): void {
    for (const [, place] of places.entries())
      if (place instanceof Places) this.foldCounters(stable, place)
      else if (place.kind === Kind.Counter) place.fold(stable)
  }

  /** Folding as an operation, which comes to the same everywhere even if somebody writes without having seen `stable`. Changes nothing. */
  planFolds(stable: VersionVector): Buffer {
    return encodePlaces(planFolds(this.#fields, stable))
  }

  /** All that the planner had seen is applied here already. Throws {@link Malformed}. */
  applyFolds(stable: VersionVector, plan: Uint8Array): void {
    applyFolds(this.#fields, stable, decodePlaces(plan))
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
): void {
  if (clears) places.get(name)?.clear(origin.after)
  if (value !== undefined || inner !== undefined) {
    const place = places.at(name)
    if (place instanceof Parts) putInto(place, value ?? "", origin, losses)
    else for (const [within, change] of inner ?? []) applyTo(place, within, change, origin, losses)
  }
  places.prune(name)
}

function putInto(place: Parts, value: bigint | string, { dot, stamp }: Origin, losses: Array<Loss>): void {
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
  place.put(part)
}
