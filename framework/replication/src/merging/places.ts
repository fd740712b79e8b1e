import type { Canonical } from "@lockstep/core"
import { Kind } from "./kind.ts"
import { Parts, type Seen } from "./parts.ts"
import { valueOf } from "./text.ts"

/** What stands in a place: values, or other places. */
export type Place = Parts | Places

/**
 * The name of a place among its siblings: its kind, and the canonical bytes of its key, one character each. So the order of names is that of their bytes.
 */
export type PlaceName = string

export function placeName(kind: Kind, key: string): PlaceName {
  return String.fromCharCode(kind) + key
}

export function kindOf(name: PlaceName): Kind {
  return name.charCodeAt(0) as Kind // names are made of one
}

export function keyOf(name: PlaceName): Canonical {
  return valueOf(name.slice(1))
}

/** Places by their names. One that nothing is left in is not there. */
export class Places {
  #all = new Map<PlaceName, Place>()
  #last: PlaceName = ""
  #isSorted = true

  get isEmpty(): boolean {
    return this.#all.size === 0
  }

  get size(): number {
    return this.#all.size
  }

  get(name: PlaceName): Place | undefined {
    return this.#all.get(name)
  }

  /** The place, which is made if it is not there: something is to be put into it now. */
  at(name: PlaceName): Place {
    const known = this.#all.get(name)
    if (known !== undefined) return known
    const kind = kindOf(name)
    const made = kind === Kind.Map ? new Places() : new Parts(kind)
    this.set(name, made)
    return made
  }

  /** Adds or replaces a place. */
  set(name: PlaceName, place: Place): void {
    const { size } = this.#all
    if (this.#all.set(name, place).size === size) return
    if (name < this.#last) this.#isSorted = false
    else this.#last = name
  }

  /** In the order of their names, which is the same on all replicas. */
  entries(): Iterable<readonly [PlaceName, Place]> {
    if (!this.#isSorted) this.#all = new Map([...this.#all].toSorted(([a], [b]) => (a < b ? -1 : 1)))
    this.#isSorted = true
    return this.#all
  }

  /** Like `entries`, without the cost of sorting. */
  unordered(): Iterable<readonly [PlaceName, Place]> {
    return this.#all
  }

  copy(): Places {
    const copy = new Places()
    for (const [name, place] of this.#all) copy.set(name, place.copy())
    return copy
  }

  delete(name: PlaceName): void {
    this.#all.delete(name)
  }

  /** A place that nothing is left in goes. */
  prune(name: PlaceName): void {
    if (this.#all.get(name)?.isEmpty === true) this.#all.delete(name)
  }

  clear(seen: Seen): void {
    for (const [name, place] of this.#all) {
      place.clear(seen)
      this.prune(name)
    }
  }

  merge(other: Places, ours: Seen, theirs: Seen): void {
    for (const name of new Set([...this.#all.keys(), ...other.#all.keys()])) {
      const [place, their] = [this.at(name), other.#all.get(name)]
      if (place instanceof Places) place.merge(their instanceof Places ? their : new Places(), ours, theirs)
      else place.merge(their instanceof Parts ? their : new Parts(place.kind), ours, theirs)
      this.prune(name)
    }
  }

  fold(stable: Seen): void {
    for (const place of this.#all.values()) place.fold(stable)
  }
}
