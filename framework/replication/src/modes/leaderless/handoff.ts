import { invariant, type ReplicaId } from "@lockstep/core"
import type { QuorumStatus } from "../../protocol/quorum.ts"
import type { ReplicaState } from "./replica-state.ts"
import { rangeOf, type Route } from "./ring.ts"
import { type ActorRow, Row } from "./row.ts"
import type { Writes } from "./writes.ts"

/** The approximate size of the rows of one message. At most one goes to an owner in each tick. */
const BYTES_MAX = 512 * 1024

/** What one owner lacks: by actor, how that was noticed. */
interface Owed {
  readonly ids: Map<string, "read" | "hint">
  readonly sinceMs: number
  /** So many are on their way. */
  sent: number
}

/**
 * Brings rows to their owners. A hint names an actor that an owner has missed a write of, or that a read found stale there; the row is sent as it is by
 * then, so a hint is never out of date. A foreign row is one that this replica does not own: it stays on the disk until all its owners have it.
 */
export class Handoff {
  readonly #state: ReplicaState
  readonly #writes: Writes
  readonly #owed = new Map<ReplicaId, Owed>()
  /** By the names of their routes. */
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

  /** Whether it may take this actor: its own always, those of others up to a bound. */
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

  /** Ranges have other owners. */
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
    // owners that are being filled fetch by themselves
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
      onFailed: () => (owed.sent = 0), // they are hints again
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

  /** The first ones, for one message. */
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
