import { Kind } from "./kind.ts"
import { compareDots, furthest, type Part, Parts, type Seen, timeless } from "./parts.ts"
import { Places } from "./places.ts"

// Folding as an operation, which one replica plans and all apply. A restored disk may write without having seen what was stable, and what each replica folded by
// itself would depend on whether that write had come. A plan commutes with everything: it only removes parts, or takes them further.

/** What stays of the stable parts, in the places where that depends on other parts. Changes nothing. */
export function planFolds(places: Places, stable: Seen): Places {
  const plan = new Places()
  for (const [name, place] of places.entries()) {
    const planned = place instanceof Places ? planFolds(place, stable) : planParts(place, stable)
    if (planned?.isEmpty === false) plan.set(name, planned)
  }
  return plan
}

function planParts(place: Parts, stable: Seen): Parts | undefined {
  if (place.all.length < 2 || !place.all.some((part) => stable.has(part))) return undefined
  const folded = place.copy()
  folded.fold(stable)
  if (place.kind === Kind.LastWrite) return folded
  if (folded.all.length === place.all.length) return undefined
  return new Parts(
    place.kind,
    folded.all.filter((part) => stable.has(part)),
  )
}

/** All that the planner had seen is applied here already. */
export function applyFolds(places: Places, stable: Seen, plan: Places | undefined): void {
  for (const [name, place] of places.entries()) {
    const planned = plan?.get(name)
    if (place instanceof Places) applyFolds(place, stable, planned instanceof Places ? planned : undefined)
    else if (planned instanceof Parts) place.replace(stable, (part) => asPlanned(part, planned))
    else if (place.kind === Kind.LastWrite) place.replace(stable, timeless) // the planner had no other
    places.prune(name)
  }
}

function asPlanned(part: Part, planned: Parts): Part | undefined {
  const same = planned.all.find((other) => compareDots(other, part) === 0)
  return same && furthest(part, same)
}
