import { invariant, type ReplicaId } from "@lockstep/core"
import type { QuorumStatus } from "../../protocol/quorum.ts"
import type { ReplicaState } from "./replica-state.ts"
import { rangeOf, type Route } from "./ring.ts"
import { type ActorRow, Row } from "./row.ts"
import type { Writes } from "./writes.ts"

/** Approximate size limit for the rows in one message. An owner gets at most one message per tick. */
const BYTES_MAX = 512 * 1024

/**
 * Hints for one owner: the actors that are stale there, and whether a read or a missed write revealed each.
 */
interface Owed {
  readonly ids: Map<string, "read" | "hint">
  readonly sinceMs: number
  /** Number of hints being delivered. */
  sent: number
}

/**
 * Delivers rows to their owners. A hint names an actor for which an owner missed a write, or which a read
 * found stale there. Delivery sends the current row, so a hint is never outdated. A foreign row is one that
 * this replica holds but does not own. It stays on disk until all its owners have it.
 */
export class Handoff {
  readonly #state: ReplicaState
  readonly #writes: Writes
  readonly #owed = new Map<ReplicaId, Owed>()
  /** Foreign actors, grouped by route name. */
  #foreign = new Map<string, { readonly route: Route; readonly ids: Set<string>; isSent: boolean }>()
  #convergedMs = 0

  constructor(state: ReplicaState, writes: Writes) {
    this.#state = state
    this.#writes = writes
    state.ledger.onNew = (id) => this.#sort(id)
    this.moved()
  }

  get foreign(): number {
    return [...this.#foreign.values()].reduce((sum, { ids }) => sum + ids.size, 0)
  }

  get status(): Pick<QuorumStatus, "hints" | "foreign" | "divergedMs" | "convergedMs"> {
    const owed = [...this.#owed.values()]
    return {
      hints: owed.reduce((sum, { ids, sent }) => sum + ids.size + sent, 0),
      foreign: this.foreign,
      divergedMs: Math.max(0, ...owed.map(({ sinceMs }) => this.#state.nowMs - sinceMs)),
      convergedMs: this.#convergedMs,
    }
  }

  /**
   * Whether this replica may store the actor. Owned actors always fit. With sloppy quorums, other actors are
   * limited to `hintsMax`.
   */
  hasRoomFor(id: string): boolean {
    return (
      !this.#state.rules.sloppy || this.#state.owns(rangeOf(id)) || this.foreign < this.#state.limits.hintsMax
    )
  }

  hint(owner: ReplicaId, ids: ReadonlyArray<string>, cause: "read" | "hint"): void {
    const { replica, placement, nowMs, ledger, limits } = this.#state
    if (owner === replica || !placement.roster.voters.includes(owner)) return
    const owed = this.#owed.get(owner) ?? { ids: new Map(), sinceMs: nowMs, sent: 0 }
    for (const id of ids) if (owed.ids.size < limits.hintsMax && ledger.tree.has(id)) owed.ids.set(id, cause)
    if (owed.ids.size > 0) this.#owed.set(owner, owed)
  }

  /** Drops the hints for removed replicas and recomputes the foreign rows after ownership has changed. */
  moved(): void {
    const { ledger, placement } = this.#state
    for (const owner of this.#owed.keys())
      if (!placement.roster.voters.includes(owner)) this.#owed.delete(owner)
    this.#foreign = new Map()
    for (const range of ledger.tree.ranges().keys())
      if (!this.#state.owns(range)) for (const id of ledger.tree.idsOf(range)) this.#sort(id)
  }

  tick(): void {
    const { peers, isSettled } = this.#state
    for (const [owner, owed] of this.#owed)
      if (owed.sent === 0 && peers.isPresent(owner)) this.#deliver(owner, owed)
    // Owners that are still taking over their ranges fetch the rows themselves.
    for (const foreign of this.#foreign.values()) {
      if (foreign.isSent || foreign.ids.size === 0 || !foreign.route.owners.every(isSettled)) continue
      foreign.isSent = true
      this.#release(foreign.route, foreign.ids, () => (foreign.isSent = false))
    }
  }

  #sort(id: string): void {
    const route = this.#state.placement.ring.routeOf(id)
    if (route.owners.includes(this.#state.replica)) return
    const foreign = this.#foreign.get(route.name) ?? { route, ids: new Set(), isSent: false }
    foreign.ids.add(id)
    this.#foreign.set(route.name, foreign)
  }

  #deliver(owner: ReplicaId, owed: Owed): void {
    const { epoch, counts, placement } = this.#state
    const next = this.#someOf(owed.ids.keys())
    const rows = next.filter(
      ([id, row]) => row !== Row.NONE && placement.ring.routeOf(id).owners.includes(owner),
    )
    const causes = rows.map(([id]) => owed.ids.get(id) ?? "hint")
    for (const [id] of next) owed.ids.delete(id)
    owed.sent = next.length
    this.#writes.begin({
      route: { owners: [owner], preferred: [owner], name: owner },
      epoch,
      needed: 1,
      rows,
      brief: rows.map(([id, row]) => [id, row.isLarge ? row.head : row.bytes]),
      onFailed: () => (owed.sent = 0), // the failed write recreates the hints
      onQuorum: () => {
        owed.sent = 0
        for (const cause of causes) counts.repaired[cause]++
        if (owed.ids.size > 0) return
        this.#owed.delete(owner)
        this.#convergedMs = this.#state.nowMs - owed.sinceMs
      },
    })
  }

  #release(route: Route, ids: Set<string>, onEnd: () => void): void {
    const state = this.#state
    const { epoch, ledger } = state
    const rows = this.#someOf(ids)
    this.#writes.begin({
      route: { ...route, preferred: route.owners },
      epoch,
      needed: route.owners.length,
      rows,
      brief: rows.map(([id, row]) => [id, row.head]),
      onFailed: onEnd,
      onQuorum: () => {
        onEnd()
        const used = state.used()
        const held = rows.filter(([id, row]) => !used.has(id) && ledger.row(id).hasVersionOf(row.head))
        if (epoch !== state.epoch || held.length === 0) return
        invariant(!route.owners.includes(state.replica), "an owner never drops a row")
        for (const [id] of held) ids.delete(id)
        ledger.drop(held.map(([id]) => id))
        state.rename()
      },
    })
  }

  /** Returns the rows of as many leading `ids` as fit in one message. */
  #someOf(ids: Iterable<string>): ReadonlyArray<ActorRow> {
    const rows: Array<ActorRow> = []
    let size = 0
    for (const id of ids) {
      const row = this.#state.ledger.row(id)
      size += row.size
      if (rows.push([id, row]) >= this.#state.limits.rowsMax || size >= BYTES_MAX) break
    }
    return rows
  }
}
