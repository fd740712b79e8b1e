import { invariant, type ReplicaId } from "@lockstep/core"
import type { QuorumStatus } from "../../protocol/quorum.ts"
import type { LeaderlessReplicaState } from "./replica-state.ts"
import { hashRangeOfActor, type HashRangeReplicas } from "./placement-ring.ts"
import { type ActorRow, Row } from "./row.ts"
import type { QuorumWriter } from "./write-rounds.ts"

/**
 * Approximate size limit for the rows in one hinted-handoff message. This replica sends at most one such
 * message to each destination replica per timer tick.
 */
const BYTES_MAX = 512 * 1024

/**
 * The actors whose rows this replica must send to one peer, because the peer's copies are outdated. `ids`
 * maps each actor id to the reason: `"read"` if a quorum read found the peer's copy outdated, or `"hint"` if
 * the peer missed a write.
 */
interface PendingHints {
  readonly ids: Map<string, "read" | "hint">
  readonly sinceMs: number
  /** Number of actors whose rows are currently being sent to the peer. */
  inFlight: number
}

/**
 * Sends actor rows to the replicas that own them, in two cases:
 *
 * - A hint records that an owner has outdated state for an actor, because the owner missed a write or a read
 *   found its copy stale. The actor's current row is sent, so a hint never delivers old data.
 * - A foreign row belongs to an actor that this replica stores but does not own. The row stays on this
 *   replica's disk until all its owners have it.
 */
export class HintedHandoff {
  readonly #state: LeaderlessReplicaState
  readonly #writes: QuorumWriter
  readonly #hints = new Map<ReplicaId, PendingHints>()
  /**
   * The actors that this replica stores on behalf of other replicas and must hand over to them. Actors with
   * the same owner replicas form one group. The map key is the group's `HashRangeReplicas.name`.
   */
  #foreign = new Map<
    string,
    { readonly route: HashRangeReplicas; readonly ids: Set<string>; isSent: boolean }
  >()
  #convergedMs = 0

  constructor(state: LeaderlessReplicaState, writes: QuorumWriter) {
    this.#state = state
    this.#writes = writes
    state.store.onActorAdded = (id) => this.#trackIfForeign(id)
    this.handleRosterChange()
  }

  get foreign(): number {
    return [...this.#foreign.values()].reduce((sum, { ids }) => sum + ids.size, 0)
  }

  get status(): Pick<QuorumStatus, "hints" | "foreign" | "divergedMs" | "convergedMs"> {
    const pending = [...this.#hints.values()]
    return {
      hints: pending.reduce((sum, { ids, inFlight }) => sum + ids.size + inFlight, 0),
      foreign: this.foreign,
      divergedMs: Math.max(0, ...pending.map(({ sinceMs }) => this.#state.nowMs - sinceMs)),
      convergedMs: this.#convergedMs,
    }
  }

  /**
   * Returns whether this replica has capacity to store the actor. Always true if this replica owns the actor,
   * or if sloppy quorums are off. Otherwise true only while this replica stores fewer than `hintsMax` actors
   * on behalf of other replicas.
   */
  hasCapacityFor(id: string): boolean {
    return (
      !this.#state.rules.sloppy ||
      this.#state.owns(hashRangeOfActor(id)) ||
      this.foreign < this.#state.limits.hintsMax
    )
  }

  hint(owner: ReplicaId, ids: ReadonlyArray<string>, cause: "read" | "hint"): void {
    const { replica, placement, nowMs, store, limits } = this.#state
    if (owner === replica || !placement.roster.voters.includes(owner)) return
    const pending = this.#hints.get(owner) ?? { ids: new Map(), sinceMs: nowMs, inFlight: 0 }
    for (const id of ids)
      if (pending.ids.size < limits.hintsMax && store.tree.has(id)) pending.ids.set(id, cause)
    if (pending.ids.size > 0) this.#hints.set(owner, pending)
  }

  /**
   * Handles a membership change. Drops the hints addressed to removed replicas, and recomputes which stored
   * actors this replica does not own.
   */
  handleRosterChange(): void {
    const { store, placement } = this.#state
    for (const owner of this.#hints.keys())
      if (!placement.roster.voters.includes(owner)) this.#hints.delete(owner)
    this.#foreign = new Map()
    for (const range of store.tree.ranges().keys())
      if (!this.#state.owns(range)) for (const id of store.tree.idsOf(range)) this.#trackIfForeign(id)
  }

  tick(): void {
    const { peers, isPeerFilled } = this.#state
    for (const [owner, pending] of this.#hints)
      if (pending.inFlight === 0 && peers.isPresent(owner)) this.#deliver(owner, pending)
    // Owners that are still taking over their ranges fetch the rows themselves.
    for (const foreign of this.#foreign.values()) {
      if (foreign.isSent || foreign.ids.size === 0 || !foreign.route.owners.every(isPeerFilled)) continue
      foreign.isSent = true
      this.#handOffForeignRows(foreign.route, foreign.ids, () => (foreign.isSent = false))
    }
  }

  #trackIfForeign(id: string): void {
    const route = this.#state.placement.ring.routeOf(id)
    if (route.owners.includes(this.#state.replica)) return
    const foreign = this.#foreign.get(route.name) ?? { route, ids: new Set(), isSent: false }
    foreign.ids.add(id)
    this.#foreign.set(route.name, foreign)
  }

  #deliver(owner: ReplicaId, pending: PendingHints): void {
    const { epoch, counts, placement } = this.#state
    const next = this.#nextRows(pending.ids.keys())
    const rows = next.filter(
      ([id, row]) => row !== Row.NONE && placement.ring.routeOf(id).owners.includes(owner),
    )
    const causes = rows.map(([id]) => pending.ids.get(id) ?? "hint")
    for (const [id] of next) pending.ids.delete(id)
    pending.inFlight = next.length
    this.#writes.begin({
      route: { owners: [owner], preferred: [owner], name: owner },
      epoch,
      needed: 1,
      rows,
      brief: rows.map(([id, row]) => [id, row.isLarge ? row.head : row.bytes]),
      onFailed: () => (pending.inFlight = 0), // the failed write recreates the hints
      onQuorum: () => {
        pending.inFlight = 0
        for (const cause of causes) counts.repaired[cause]++
        if (pending.ids.size > 0) return
        this.#hints.delete(owner)
        this.#convergedMs = this.#state.nowMs - pending.sinceMs
      },
    })
  }

  #handOffForeignRows(route: HashRangeReplicas, ids: Set<string>, onEnd: () => void): void {
    const state = this.#state
    const { epoch, store } = state
    const rows = this.#nextRows(ids)
    this.#writes.begin({
      route: { ...route, preferred: route.owners },
      epoch,
      needed: route.owners.length,
      rows,
      brief: rows.map(([id, row]) => [id, row.head]),
      onFailed: onEnd,
      onQuorum: () => {
        onEnd()
        const used = state.actorsInUse()
        const held = rows.filter(([id, row]) => !used.has(id) && store.row(id).hasVersionOf(row.head))
        if (epoch !== state.epoch || held.length === 0) return
        invariant(
          !route.owners.includes(state.replica),
          "a replica must not delete an actor's state while the replica is one of that actor's owners",
        )
        for (const [id] of held) ids.delete(id)
        store.drop(held.map(([id]) => id))
        state.rotateWriterId()
      },
    })
  }

  /** Returns the rows of the actors in `ids`, in order, and stops when the rows fill one message. */
  #nextRows(ids: Iterable<string>): ReadonlyArray<ActorRow> {
    const rows: Array<ActorRow> = []
    let size = 0
    for (const id of ids) {
      const row = this.#state.store.row(id)
      size += row.size
      if (rows.push([id, row]) >= this.#state.limits.rowsMax || size >= BYTES_MAX) break
    }
    return rows
  }
}
