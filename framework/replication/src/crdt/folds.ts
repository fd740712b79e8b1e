import { Kind } from "./kind.ts"
import { earliest, furthest, type Part, Parts, type Seen, timeless } from "./parts.ts"
import { type Entry, Places } from "./places.ts"
import type { Summary } from "./sorted-tree.ts"
import type { Dot } from "./version.ts"

// Compaction as a replicated operation: one replica plans it and all replicas apply it. A replica with a
// restored disk may write without having seen the stable records, so independent compactions would differ
// depending on whether that write had arrived. A plan commutes with every other operation, because it only
// removes values or replaces them with a more compacted form.

/**
 * Per subtree and writer, the earliest dot that allows compaction once it is stable. Lets compaction skip all
 * other subtrees.
 */
type Index = Summary<Entry, ReadonlyArray<Dot>>

function indexOf(dotsOf: (place: Parts) => ReadonlyArray<Dot>): Index {
  const index: Index = {
    of: ([, place]) => (place instanceof Places ? place.tree.summarize(index) : dotsOf(place)),
    combine: earliest,
  }
  return index
}

const UNSTABLE_INCREMENTS = indexOf((place) => (place.kind === Kind.Counter ? place.firstUnstable : []))
const UNSTABLE_ASSIGNMENTS = indexOf((place) => (place.kind === Kind.LastWrite ? place.firstUnstable : []))
const NEEDS_PLAN = indexOf((place) => {
  if (place.kind === Kind.LastWrite) return place.all.length > 1 ? place.all : []
  if (place.kind !== Kind.Counter) return []
  return place.all.filter((part, i, all) => i > 0 && all[i - 1]?.writer === part.writer)
})

function due(places: Places, index: Index, stable: Seen): ReadonlyArray<Entry> {
  return places.tree.select(index, (dots) => dots.some((dot) => stable.has(dot)))
}

export function foldCounters(places: Places, stable: Seen): Places {
  let folded = places
  for (const [name, place] of due(places, UNSTABLE_INCREMENTS, stable))
    folded = folded.with(name, place instanceof Places ? foldCounters(place, stable) : place.folded(stable))
  return folded
}

/**
 * Returns the compacted form of the stable values, for the nodes in which that form depends on more than one
 * value.
 */
export function planFolds(places: Places, stable: Seen): Places {
  let plan = Places.EMPTY
  for (const [name, place] of due(places, NEEDS_PLAN, stable))
    plan = plan.with(name, place instanceof Places ? planFolds(place, stable) : planParts(place, stable))
  return plan
}

function planParts(place: Parts, stable: Seen): Parts | undefined {
  const folded = place.folded(stable)
  if (place.kind === Kind.LastWrite) return folded
  if (folded.all.length === place.all.length) return undefined
  return folded.without({ has: (part) => !stable.has(part) })
}

/** Applies a compaction plan. All records that the planner had seen must already be applied. */
export function applyFolds(places: Places, stable: Seen, plan: Places): Places {
  let folded = places
  for (const name of new Map([...plan.entries(), ...due(places, UNSTABLE_ASSIGNMENTS, stable)]).keys()) {
    const [place, planned] = [places.get(name), plan.get(name)]
    const next =
      place instanceof Places
        ? applyFolds(place, stable, planned instanceof Places ? planned : Places.EMPTY)
        : // An assignment that is not in the plan was the only one the planner had.
          place?.replaced(stable, planned instanceof Parts ? (part) => asPlanned(part, planned) : timeless)
    folded = folded.with(name, next)
  }
  return folded
}

function asPlanned(part: Part, planned: Parts): Part | undefined {
  const same = planned.get(part)
  return same && furthest(part, same)
}
