import type { ReplicaId, Roster } from "@lockstep/core"
import { Ring } from "./ring.ts"
import { formerQuorum, type Rules } from "./rules.ts"

/** Who has answered in this epoch, and whether it was filled then. */
export type Answered = ReadonlyMap<ReplicaId, { readonly isFilled: boolean }>

/**
 * Who owns what in one epoch, and who did in the one before. Writes go to the new owners at once. A replica is _filled_ once it holds what the former owners
 * of its ranges had acknowledged; until then, it asks them beside the new ones.
 */
export class Placement {
  readonly roster: Roster
  readonly ring: Ring
  readonly #former: Ring | undefined
  readonly #formerQuorum: number

  constructor(roster: Roster, rules: Rules) {
    this.roster = roster
    this.ring = new Ring(roster.voters, rules)
    this.#former = roster.previous && new Ring(roster.previous, rules)
    this.#formerQuorum = formerQuorum(rules)
  }

  /** Nobody, where the range has not moved. */
  formerOwners(range: number): ReadonlyArray<ReplicaId> {
    const former = this.#former?.route(range).owners ?? []
    const { owners } = this.ring.route(range)
    return former.every((replica) => owners.includes(replica)) ? [] : former
  }

  /** Whether these have, between them, all that was acknowledged of a range in earlier epochs. Who was removed, and is gone, counts as a lost disk. */
  coversPast(range: number, answered: Answered, isGone: (replica: ReplicaId) => boolean): boolean {
    if (this.ring.route(range).owners.some((owner) => answered.get(owner)?.isFilled === true)) return true
    const former = this.formerOwners(range)
    const missing = former.filter((replica) => !answered.has(replica))
    if (former.length - missing.length >= this.#formerQuorum) return true
    return missing.every((replica) => !this.roster.voters.includes(replica) && isGone(replica))
  }
}
