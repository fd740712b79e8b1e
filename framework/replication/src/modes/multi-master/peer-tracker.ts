import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"
import type { PeerMessage, IncarnationId } from "./message.ts"

/** Maximum number of ids of earlier incarnations that this replica remembers for each peer. */
const SUPERSEDED_MAX = 16
/**
 * A peer that is silent for this long counts as unreachable. Every replica sends a message at least once a
 * second.
 */
export const PEER_TIMEOUT_MS = 3000
/**
 * How long a replica waits, after noticing that a peer has records that the replica is missing, before it
 * requests those records. `REPAIR_RETRY_MS` is the minimum interval between such requests to one peer.
 */
const REPAIR_DELAY_MS = 50
const REPAIR_RETRY_MS = 250

interface Peer {
  run: IncarnationId
  /** The ids of the peer's earlier incarnations. `run` is the id of the current process. */
  former: ReadonlyArray<IncarnationId>
  /** How often the peer's incarnation has changed. */
  changes: number
  /**
   * The recovery target for this peer: after a disk loss, this replica must obtain these records before it
   * serves clients. The value is the set of records on the peer's disk, taken from the peer's first progress
   * report that lists this replica's current process.
   */
  baseline: VersionVector | undefined
  lastMessageAtMs: number
  /** The records on the peer's disk, as last reported. */
  seen: VersionVector | undefined
  /**
   * A lower bound on the causal dependencies of the peer's future records: any record still to arrive from
   * the peer depends on all records in this vector. A newer bound from the peer is first stored in `next`.
   * The newer bound replaces this one once this replica has applied all records that the peer had when it
   * sent the bound.
   */
  known: VersionVector | undefined
  next: Pick<Seen, "seen" | "since"> | undefined
  /**
   * The time at which this replica noticed that the peer has records that this replica is missing. Undefined
   * if the peer has no such records or is unreachable.
   */
  aheadSinceMs: number | undefined
  requestedAtMs: number
}

type Seen = PeerMessage & { readonly _tag: "Seen" }

/**
 * Tracks the other replicas of the partition: their incarnations, their reachability, and the records that
 * they have.
 */
export class PeerTracker {
  readonly #peers = new Map<ReplicaId, Peer>()
  readonly #replica: ReplicaId
  readonly #run: IncarnationId
  #voters: ReadonlyArray<ReplicaId> = []
  #members: ReadonlyArray<ReplicaId> = []

  constructor(replica: ReplicaId, run: IncarnationId, roster: Roster) {
    this.#replica = replica
    this.#run = run
    this.updateRoster(roster)
  }

  /** The voters in the roster, excluding this replica. */
  get voters(): ReadonlyArray<ReplicaId> {
    return this.#voters
  }

  /** The voters and standbys in the roster, excluding this replica. */
  get members(): ReadonlyArray<ReplicaId> {
    return this.#members
  }

  /**
   * Maps each other member of the group to its latest known incarnation. This replica broadcasts the map, and
   * each entry is a promise to the listed process. The promise is that this replica will not treat a record
   * as held by all replicas until the listed process has the record too.
   */
  get heard(): ReadonlyMap<ReplicaId, IncarnationId> {
    const members = [...this.#peers].filter(([replica]) => this.#members.includes(replica))
    return new Map(members.map(([replica, { run }]) => [replica, run]))
  }

  updateRoster({ voters, standbys }: Roster): void {
    this.#voters = voters.filter((other) => other !== this.#replica)
    this.#members = [...voters, ...standbys].filter((other) => other !== this.#replica)
  }

  /**
   * Returns all other roster members, plus any reachable replica outside the roster. Such a replica is about
   * to be added or was just removed.
   */
  participants(nowMs: number): ReadonlyArray<ReplicaId> {
    const all = [...this.#members]
    for (const replica of this.#peers.keys())
      if (!all.includes(replica) && this.isReachable(replica, nowMs)) all.push(replica)
    return all
  }

  isReachable(replica: ReplicaId, nowMs: number): boolean {
    const peer = this.#peers.get(replica)
    return peer !== undefined && nowMs < peer.lastMessageAtMs + PEER_TIMEOUT_MS
  }

  baselineOf(replica: ReplicaId): VersionVector | undefined {
    return this.#peers.get(replica)?.baseline
  }

  seenBy(replica: ReplicaId): VersionVector | undefined {
    return this.#peers.get(replica)?.seen
  }

  /**
   * Notes that a message arrived from incarnation `run` of a peer. Returns `"known"` for the peer's current
   * incarnation, `"new"` for an incarnation not seen before, and `"former"` for an incarnation that a later
   * one has replaced.
   */
  observeIncarnation(from: ReplicaId, run: IncarnationId, nowMs: number): "new" | "known" | "former" {
    const peer = this.#peers.get(from)
    if (peer?.run === run) {
      peer.lastMessageAtMs = nowMs
      return "known"
    }
    if (peer?.former.includes(run) === true) return "former"
    this.#peers.set(from, {
      run,
      former: peer === undefined ? [] : [...peer.former, peer.run].slice(-SUPERSEDED_MAX),
      changes: (peer?.changes ?? 0) + 1,
      lastMessageAtMs: nowMs,
      baseline: undefined,
      seen: undefined,
      known: undefined,
      next: undefined,
      aheadSinceMs: undefined,
      requestedAtMs: Number.NEGATIVE_INFINITY,
    })
    return "new"
  }

  /**
   * Returns the nonce for a `Probe` message, which asks a peer for the id of its current incarnation.
   *
   * Probing is needed because incarnation ids have no order. A delayed message from a dead process can make
   * this replica switch to the dead process and treat the live one as outdated. The nonce changes at each
   * switch. A process that echoes the current nonce was therefore alive after the switch, and must be the
   * newer process.
   */
  nonceFor(replica: ReplicaId): string {
    return `${this.#run}.${this.#peers.get(replica)?.changes ?? 0}`
  }

  handleEcho(from: ReplicaId, { nonce, run }: PeerMessage & { readonly _tag: "Echo" }): void {
    const peer = this.#peers.get(from)
    if (peer !== undefined && nonce === this.nonceFor(from))
      peer.former = peer.former.filter((other) => other !== run)
  }

  handleSeen(from: ReplicaId, { run, seen, since, heard }: Seen): void {
    const peer = this.#peers.get(from)
    invariant(
      peer?.run === run,
      "a peer's progress report (Seen message) must come from the peer's current process, not from before a restart",
    )
    peer.baseline = heard.get(this.#replica) === this.#run ? (peer.baseline ?? seen) : undefined
    peer.seen = seen
    peer.next ??= { seen, since }
  }

  /** Whether a reachable peer has records that are missing here. */
  isAnyAhead(applied: VersionVector, nowMs: number): boolean {
    return [...this.#peers.values()].some(
      ({ seen, lastMessageAtMs }) =>
        seen !== undefined && !applied.covers(seen) && nowMs < lastMessageAtMs + PEER_TIMEOUT_MS,
    )
  }

  /** Whether at least one other voter has persisted every record in `seen`. */
  isHeldByAnotherVoter(seen: VersionVector): boolean {
    return this.#voters.some((voter) => this.seenBy(voter)?.covers(seen) === true)
  }

  /**
   * Returns the version vector of the causally stable records. A record is causally stable if two conditions
   * hold. First, every replica has the record. Second, this replica has already applied all records that are
   * concurrent with that record. See Baquero, Almeida and Shoker, Pure operation-based replicated data types,
   * 2017.
   */
  stable(applied: VersionVector, since: VersionVector, nowMs: number): VersionVector {
    let stable = since.copy()
    for (const replica of this.participants(nowMs)) {
      const peer = this.#peers.get(replica)
      if (peer === undefined) return EMPTY_VECTOR
      if (peer.next !== undefined && applied.covers(peer.next.seen)) {
        peer.known = peer.next.since
        peer.next = undefined
      }
      if (peer.known === undefined) return EMPTY_VECTOR
      if (!peer.known.covers(stable)) stable = stable.meet(peer.known)
    }
    return stable
  }

  /**
   * Returns a peer from which to request missing records, or undefined if no request is due. A peer qualifies
   * once it has been ahead of this replica for `REPAIR_DELAY_MS`.
   */
  pickRepairSource(applied: VersionVector, nowMs: number): ReplicaId | undefined {
    let found: ReplicaId | undefined
    for (const [replica, peer] of this.#peers) {
      if (peer.seen === undefined || !this.isReachable(replica, nowMs) || applied.covers(peer.seen))
        peer.aheadSinceMs = undefined
      else if (
        nowMs >= (peer.aheadSinceMs ??= nowMs) + REPAIR_DELAY_MS &&
        nowMs >= peer.requestedAtMs + REPAIR_RETRY_MS
      )
        found ??= replica
    }
    if (found !== undefined) this.markRequested(found, nowMs)
    return found
  }

  markRequested(replica: ReplicaId, nowMs: number): void {
    const peer = this.#peers.get(replica)
    if (peer !== undefined) peer.requestedAtMs = nowMs
  }
}

const EMPTY_VECTOR = new VersionVector()
