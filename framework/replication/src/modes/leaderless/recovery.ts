import { invariant, type ReplicaId } from "@lockstep/core"
import type { PeerReadiness } from "./anti-entropy.ts"
import type { RespondingReplicasInEpoch } from "./placement.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"
import { HASH_RANGE_COUNT } from "./placement-ring.ts"

/**
 * Maximum time that a replica with an intact disk spends fetching missed writes before it serves. Quorum
 * correctness does not depend on this warm-up.
 */
const WARM_UP_MS = 10_000

const ALL_RANGES = Array.from({ length: HASH_RANGE_COUNT }, (_, range) => range)

/**
 * Decides when a replica is ready to serve clients, and when the replica has copied all data of its newly
 * assigned hash ranges (`isFilled`). Both decisions depend on which peers the replica has completed an
 * anti-entropy pass with.
 */
export class ReplicaRecovery {
  readonly #state: LeaderlessReplicaState
  readonly #compared: ReadonlyMap<ReplicaId, PeerReadiness>
  readonly #onProgress: () => void
  /** True once the recovered rows are being synced to disk. */
  #isSyncing = false
  #waitReason: string | undefined

  constructor(
    state: LeaderlessReplicaState,
    compared: ReadonlyMap<ReplicaId, PeerReadiness>,
    onProgress: () => void,
  ) {
    this.#state = state
    this.#compared = compared
    this.#onProgress = onProgress
  }

  /**
   * A message for operators that names the peers this replica is waiting for, and why. Undefined unless the
   * replica's recovery is blocked until those peers reply.
   */
  get waitReason(): string | undefined {
    return this.#waitReason
  }

  check(): void {
    const state = this.#state
    this.#waitReason = undefined
    if (state.isLost) this.#recover()
    else if (!state.isReady) this.#warmUp()
    if (state.isReady && !state.isFilled) this.#checkFilled()
  }

  #warmUp(): void {
    const { peers, isDiscovering } = this.#state
    const isWaiting = isDiscovering || peers.present.some((peer) => !this.#compared.has(peer))
    if (isWaiting && peers.listenedMs < WARM_UP_MS) return
    this.#state.isReady = true
    this.#onProgress()
  }

  #recover(): void {
    const state = this.#state
    if (this.#isSyncing) return
    const awaited = this.#awaitedPeers().filter((peer) => !state.isWrittenOff(peer))
    if (awaited.length > 0) {
      this.#waitReason = `this replica's disk may have lost acknowledged writes. The replica is waiting to recover the data from ${awaited.join(", ")}`
      return
    }
    if (state.diskLoss !== undefined && !this.#hasIntactPeers) {
      this.#waitReason =
        "this replica's data directory lacks acknowledged writes, and the other owners of some of its actors may lack them too"
      return
    }
    this.#isSyncing = true
    const { diskLoss } = state
    state.store.whenSynced(() => {
      this.#isSyncing = false
      if (state.diskLoss !== diskLoss) return // the disk has turned out to be outdated meanwhile
      invariant(!state.isReady, "a replica that lost its disk must finish recovery before reporting ready")
      state.isLost = false
      state.isReady = true
      state.emit({ _tag: "Recovered" })
      this.#onProgress()
    })
  }

  /**
   * Returns the peers from which this replica must still fetch data after losing its disk.
   *
   * If this replica is a voter (an active member that stores actors), it must fetch from all other voters.
   * Any other voter may be coordinating a write whose quorum included the lost disk.
   *
   * If this replica is not a voter, it may have missed a membership change that made it a voter. The replica
   * must therefore contact enough voters to be sure of learning about such a change.
   */
  #awaitedPeers(): ReadonlyArray<ReplicaId> {
    const { placement, replica, rules } = this.#state
    const { voters } = placement.roster
    const ready = this.#ready
    const silent = voters.filter((voter) => !ready.has(voter))
    const needsAll = voters.includes(replica) || silent.length > rules.n - Math.min(rules.r, rules.w)
    const former = ALL_RANGES.flatMap((range) => {
      const owners = placement.formerOwners(range)
      return owners.includes(replica) && !placement.holdEarlierWrites(range, ready) ? owners : []
    })
    const needed = new Set([...(needsAll ? voters : []), ...former])
    return [...needed].filter((peer) => peer !== replica && !this.#compared.has(peer))
  }

  /**
   * Whether each of this replica's ranges has enough present or former owners that were ready when compared. A write
   * is on `w` disks, so it may be missing once `w` owners, including this one, lack their data.
   */
  get #hasIntactPeers(): boolean {
    const [state, ready] = [this.#state, this.#ready]
    const { placement, replica, diskLoss, rules } = state
    const tolerated = diskLoss === "outdated" ? 0 : Math.max(0, rules.w - 2)
    return ALL_RANGES.filter((range) => state.owns(range)).every((range) => {
      const others = placement.ring.route(range).owners.filter((owner) => owner !== replica)
      if (others.filter((owner) => !ready.has(owner)).length > tolerated) return false
      return [...others, ...placement.formerOwners(range)].some((owner) => ready.has(owner))
    })
  }

  #checkFilled(): void {
    const state = this.#state
    const { store, placement, replica, peers } = state
    if (store.rosterState.isFilled || store.rosterState.roster !== placement.roster) return
    const answered = new Map([...this.#ready, [replica, { isFilled: false }]])
    const open = ALL_RANGES.filter(
      (range) => state.owns(range) && !placement.completesTransfer(range, answered, state),
    )
    if (open.length > 0) {
      const former = new Set(open.flatMap((range) => placement.formerOwners(range)))
      const gone = [...former].filter((peer) => !answered.has(peer) && peers.isGone(peer))
      if (gone.length > 0)
        this.#waitReason = `this replica was assigned new actors and must first fetch their state from ${gone.join(", ")}, which stored those actors before and cannot be reached. Start the unreachable replicas. If one is permanently lost, start a standby with the same replica name and an empty data directory. Writes that only the lost replica stored cannot be recovered`
      return
    }
    store.recordRosterState({ roster: placement.roster, isFilled: true })
    store.whenSynced(() => {
      invariant(
        state.placement === placement,
        "the group's membership must not change while a replica is recording that its data transfer is complete",
      )
      state.isFilled = true
      this.#onProgress()
    })
  }

  get #ready(): RespondingReplicasInEpoch {
    return new Map([...this.#compared].filter(([, { isReady }]) => isReady))
  }
}
