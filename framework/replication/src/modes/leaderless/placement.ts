import type { ReplicaId, Roster } from "@lockstep/core"
import { PlacementRing } from "./placement-ring.ts"
import { formerOwnersNeededForRebalance, type QuorumRules } from "./rules.ts"

/**
 * The replicas that have replied since the last membership change. `isFilled` is true for a replica that had
 * finished copying its newly assigned hash ranges when it replied.
 */
export type RespondingReplicasInEpoch = ReadonlyMap<ReplicaId, { readonly isFilled: boolean }>

/**
 * Reports whether a silent peer is presumed stopped (`isGone`), and whether an operator has accepted the loss
 * of that peer's data (`isWrittenOff`).
 */
interface AbsentPeers {
  isGone(replica: ReplicaId): boolean
  isWrittenOff(replica: ReplicaId): boolean
}

/**
 * Maps each hash range of actors to its owner replicas, for both the current roster and the previous roster.
 * After a roster change, writes go to the new owners immediately. A new owner is called _filled_ once it has
 * copied every write that the former owners of its ranges acknowledged. Until then, the new owner sends its
 * reads to both the former and the new owners.
 */
export class HashRangePlacement {
  readonly roster: Roster
  readonly ring: PlacementRing
  readonly #former: PlacementRing | undefined
  readonly #formerQuorum: number
  /**
   * The number of a hash range's former owner replicas that must reply, so that at least one of them belongs
   * to any earlier write quorum: n - w + 1.
   */
  readonly #formerHolders: number

  constructor(roster: Roster, rules: QuorumRules) {
    this.roster = roster
    this.ring = new PlacementRing(roster.voters, rules)
    this.#former = roster.previous && new PlacementRing(roster.previous, rules)
    this.#formerQuorum = formerOwnersNeededForRebalance(rules)
    this.#formerHolders = rules.n - rules.w + 1
  }

  /** Returns a range's owners in the previous epoch, or an empty list if the range has not moved. */
  formerOwners(range: number): ReadonlyArray<ReplicaId> {
    const former = this.#former?.route(range).owners ?? []
    const { owners } = this.ring.route(range)
    return former.every((replica) => owners.includes(replica)) ? [] : former
  }

  /**
   * Returns whether the replicas in `responders`, taken together, hold every write to the hash range that was
   * acknowledged before the last membership change.
   */
  holdEarlierWrites(range: number, responders: RespondingReplicasInEpoch): boolean {
    const former = this.formerOwners(range).filter((replica) => responders.has(replica))
    return former.length >= this.#formerHolders || this.#hasFilledOwner(range, responders)
  }

  /**
   * Returns whether the new owner replicas can take over the hash range after a membership change.
   * `responders` are the replicas that have replied since the change. The takeover is safe only if the former
   * owners that have not replied cannot form a quorum among themselves.
   */
  completesTransfer(range: number, responders: RespondingReplicasInEpoch, absent: AbsentPeers): boolean {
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

  #hasFilledOwner(range: number, responders: RespondingReplicasInEpoch): boolean {
    return this.ring.route(range).owners.some((owner) => responders.get(owner)?.isFilled === true)
  }
}
