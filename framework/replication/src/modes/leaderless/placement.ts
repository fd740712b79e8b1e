import type { ReplicaId, Roster } from "@lockstep/core"
import { PlacementRing } from "./placement-ring.ts"
import { formerOwnerQuorum, type QuorumRules } from "./rules.ts"

/**
 * The replicas that have replied in this epoch, and whether each had finished taking over its ranges
 * (`isFilled`).
 */
export type EpochResponders = ReadonlyMap<ReplicaId, { readonly isFilled: boolean }>

/** A replica's assessment of peers that do not reply. */
interface AbsentPeers {
  isGone(replica: ReplicaId): boolean
  isWrittenOff(replica: ReplicaId): boolean
}

/**
 * Range ownership in one epoch and the previous one. Writes go to the new owners immediately. A replica is
 * _filled_ once it holds every write that the former owners of its ranges acknowledged. Until then, its reads
 * query both the former and the new owners.
 */
export class Placement {
  readonly roster: Roster
  readonly ring: PlacementRing
  readonly #former: PlacementRing | undefined
  readonly #formerQuorum: number
  /** Number of former owners needed to intersect every write quorum. */
  readonly #formerHolders: number

  constructor(roster: Roster, rules: QuorumRules) {
    this.roster = roster
    this.ring = new PlacementRing(roster.voters, rules)
    this.#former = roster.previous && new PlacementRing(roster.previous, rules)
    this.#formerQuorum = formerOwnerQuorum(rules)
    this.#formerHolders = rules.n - rules.w + 1
  }

  /** Returns a range's owners in the previous epoch, or an empty list if the range has not moved. */
  formerOwners(range: number): ReadonlyArray<ReplicaId> {
    const former = this.#former?.route(range).owners ?? []
    const { owners } = this.ring.route(range)
    return former.every((replica) => owners.includes(replica)) ? [] : former
  }

  /**
   * Whether the responders together hold every write to the range that was acknowledged in earlier epochs.
   */
  holdEarlierWrites(range: number, responders: EpochResponders): boolean {
    const former = this.formerOwners(range).filter((replica) => responders.has(replica))
    return former.length >= this.#formerHolders || this.#hasFilledOwner(range, responders)
  }

  /**
   * Whether the responders are enough for the new owners to serve the range. The remaining former owners must
   * be unable to form a quorum.
   */
  completesTransfer(range: number, responders: EpochResponders, absent: AbsentPeers): boolean {
    if (this.#hasFilledOwner(range, responders)) return true
    const former = this.formerOwners(range)
    const missing = former.filter((replica) => !responders.has(replica))
    if (former.length - missing.length >= this.#formerQuorum) return true
    const isHeld = this.holdEarlierWrites(range, responders)
    return missing.every(
      (replica) =>
        !this.roster.voters.includes(replica) &&
        (absent.isWrittenOff(replica) || (isHeld && absent.isGone(replica))),
    )
  }

  #hasFilledOwner(range: number, responders: EpochResponders): boolean {
    return this.ring.route(range).owners.some((owner) => responders.get(owner)?.isFilled === true)
  }
}
