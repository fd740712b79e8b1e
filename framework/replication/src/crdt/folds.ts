import { Kind } from "./kind.ts"
import { earliest, furthest, type Part, Parts, type Seen, timeless } from "./parts.ts"
import { type Entry, Places } from "./places.ts"
import type { Summary } from "./sorted-tree.ts"
import type { Dot } from "./version.ts"

// Folding as an operation, which one replica plans and all apply. A restored disk may write without having seen
// what was stable, and what each replica folded by itself would depend on whether that write had come. A plan
// commutes with everything: it only removes parts, or takes them further.

/** For each writer, the earliest dot whose stability gives a fold something to do. Other places are skipped. */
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

/** What stays of the stable parts, in the places where that depends on other parts. */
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

/** All that the planner had seen is applied here already. */
export function applyFolds(places: Places, stable: Seen, plan: Places): Places {
  let folded = places
  for (const name of new Map([...plan.entries(), ...due(places, UNSTABLE_ASSIGNMENTS, stable)]).keys()) {
    const [place, planned] = [places.get(name), plan.get(name)]
    const next =
      place instanceof Places
        ? applyFolds(place, stable, planned instanceof Places ? planned : Places.EMPTY)
        : // an assignment that is not in the plan was the only one that the planner had
          place?.replaced(stable, planned instanceof Parts ? (part) => asPlanned(part, planned) : timeless)
    folded = folded.with(name, next)
  }
  return folded
}

function asPlanned(part: Part, planned: Parts): Part | undefined {
  const same = planned.get(part)
  return same && furthest(part, same)
}
