import type { Change } from "./change.ts"
import type { Kind } from "./kind.ts"
import type { Part } from "./parts.ts"
import { kindOf, type Place, type PlaceName, placeName, Places } from "./places.ts"
import type { Writer } from "./version.ts"

/** Places as commands see them, with what they did there so far. */
export interface Draft {
  places: Places
  changes: Map<PlaceName, DraftedChange>
  /** Steps that undo what was done since the last savepoint, if there is one. */
  undo?: Array<() => void> | undefined
  /** Under which name these commands are recorded; undefined where nothing is. */
  readonly writer?: string | undefined
}

interface DraftedChange extends Change {
  clears: boolean
  value?: bigint | string | undefined
  inner?: Map<PlaceName, DraftedChange> | undefined
}

export function draftOf(places = new Places(), writer?: string): Draft {
  return { places, changes: new Map(), writer }
}

/**
 * Sets a savepoint. The returned function undoes all later changes and returns the draft to go on with. The
 * old draft is detached, so that the rest of a failed asynchronous command changes nothing.
 */
export function savepointOf(draft: Draft): () => Draft {
  const undo: Array<() => void> = (draft.undo = [])
  return () => {
    for (const step of undo.toReversed()) step()
    const restored = { ...draft, undo: undefined }
    Object.assign(draft, draftOf())
    return restored
  }
}

/** Notes how to put back the place and the change of this name. The caller replaces them, or makes them. */
function save({ places, changes, undo }: Draft, name: PlaceName): void {
  if (undo === undefined) return
  const [place, change] = [places.get(name), changes.get(name)]
  const before = change && { ...change }
  undo.push(() => {
    if (place === undefined) places.delete(name)
    else if (places.get(name) !== place) places.set(name, place)
    if (before === undefined) changes.delete(name)
    else changes.set(name, before)
  })
}

/** What commands leave has no dot before they have ended, and it is later than all that they see. */
function pending(value: bigint | string): Part {
  return { writer: NOBODY, seq: 0, value, ms: Number.POSITIVE_INFINITY, count: 0, isStable: false }
}

const NOBODY = "" as Writer // less than any name

/**
 * Where a value of a user's stands. It is looked up each time: the place comes with the first thing that is put there, and goes with a remove, while the
 * value may be used on.
 */
export class Site {
  readonly #around: Draft | Site
  readonly name: PlaceName

  /** `around`: of an actor, or the place of a map. */
  constructor(around: Draft | Site, name: PlaceName) {
    this.#around = around
    this.name = name
  }

  /** Of a value that belongs to no actor and no map (yet). */
  static alone(kind: Kind): Site {
    return new Site(draftOf(), placeName(kind, ""))
  }

  get isAlone(): boolean {
    return this.name.length === 1 // no key is so short
  }

  /** See {@link Draft.writer}. */
  get writer(): string | undefined {
    return this.#around.writer
  }

  /** What is there; undefined where nothing is. */
  get place(): Place | undefined {
    const place = this.#around.places?.get(this.name)
    return place?.isEmpty === true ? undefined : place
  }

  get places(): Places | undefined {
    const { place } = this
    return place instanceof Places ? place : undefined
  }

  /** The value that commands of this batch have put here. */
  get drafted(): Part["value"] | undefined {
    const { place } = this
    return place instanceof Places ? undefined : place?.all.find(({ writer }) => writer === NOBODY)?.value
  }

  /** A place within this one, which is a map. */
  within(name: PlaceName): Site {
    return new Site(this, name)
  }

  /** The names of what is there within this place, in their order. */
  namesOf(kind: Kind): ReadonlyArray<PlaceName> {
    const names = [...(this.places?.entries() ?? [])].flatMap(([name, { isEmpty }]) => (isEmpty ? [] : name))
    return names.filter((name) => kindOf(name) === kind)
  }

  /** Removes what is seen there. */
  clear(): void {
    if (this.place === undefined) return
    const { places, changes } = this.#draft()
    places.delete(this.name)
    changes.set(this.name, { clears: true })
  }

  /** Puts this in place of what is seen there. */
  assign(value: string): void {
    this.clear()
    this.put(value)
  }

  add(amount: bigint): void {
    const before = this.#draft().changes.get(this.name)?.value
    this.put(typeof before === "bigint" ? before + amount : amount)
  }

  /** Puts this beside what is seen there, in place of what these commands have put there so far. */
  put(value: bigint | string): void {
    const { places, changes, undo } = this.#draft()
    let place = places.at(this.name)
    if (place instanceof Places) return
    if (undo !== undefined) places.set(this.name, (place = place.copy()))
    place.put(pending(value))
    const change = changes.get(this.name)
    if (change === undefined) changes.set(this.name, { clears: false, value })
    else change.value = value
  }

  /** The draft in which this site is about to be changed. */
  #draft(): Draft {
    const draft = this.#around instanceof Site ? this.#around.#inside() : this.#around
    save(draft, this.name)
    return draft
  }

  /** Of a map: makes its place. */
  #inside(): Draft {
    const { places, changes, undo } = this.#draft()
    let change = changes.get(this.name)
    if (change === undefined) changes.set(this.name, (change = { clears: false }))
    return { places: places.at(this.name) as Places, changes: (change.inner ??= new Map()), undo } // only a map has a site within
  }
}
