import type { ReplicaId, Roster } from "@lockstep/core"
import { Ring } from "./ring.ts"
import { formerQuorum, type Rules } from "./rules.ts"

/** Who has answered in this epoch, and whether it was filled then. */
export type Answered = ReadonlyMap<ReplicaId, { readonly isFilled: boolean }>

/** What a replica knows of peers that do not answer. */
interface Silence {
  isGone(replica: ReplicaId): boolean
  isWrittenOff(replica: ReplicaId): boolean
}

/**
 * Who owns what in one epoch, and who did in the one before. Writes go to the new owners at once. A replica is _filled_ once it holds what the former owners
 * of its ranges had acknowledged; until then, it asks them beside the new ones.
 */
export class Placement {
  readonly roster: Roster
  readonly ring: Ring
  readonly #former: Ring | undefined
  readonly #formerQuorum: number
  /** So many former owners include one of each write quorum. */
  readonly #formerHolders: number

  constructor(roster: Roster, rules: Rules) {
    this.roster = roster
    this.ring = new Ring(roster.voters, rules)
    this.#former = roster.previous && new Ring(roster.previous, rules)
    this.#formerQuorum = formerQuorum(rules)
    this.#formerHolders = rules.n - rules.w + 1
  }

  /** Nobody, where the range has not moved. */
  formerOwners(range: number): ReadonlyArray<ReplicaId> {
    const former = this.#former?.route(range).owners ?? []
    const { owners } = this.ring.route(range)
    return former.every((replica) => owners.includes(replica)) ? [] : former
  }

  /** Whether these have, between them, all that was acknowledged of a range in earlier epochs. */
  holdPast(range: number, answered: Answered): boolean {
    const former = this.formerOwners(range).filter((replica) => answered.has(replica))
    return former.length >= this.#formerHolders || this.#hasFilledOwner(range, answered)
  }

  /** Whether these answers let the new owners serve a range: the other former owners form no quorum any more. */
  coversPast(range: number, answered: Answered, silence: Silence): boolean {
    if (this.#hasFilledOwner(range, answered)) return true
    const former = this.formerOwners(range)
    const missing = former.filter((replica) => !answered.has(replica))
    if (former.length - missing.length >= this.#formerQuorum) return true
    const isHeld = this.holdPast(range, answered)
    return missing.every(
      (replica) =>
        !this.roster.voters.includes(replica) &&
        (silence.isWrittenOff(replica) || (isHeld && silence.isGone(replica))),
    )
  }

  #hasFilledOwner(range: number, answered: Answered): boolean {
    return this.ring.route(range).owners.some((owner) => answered.get(owner)?.isFilled === true)
  }
}
