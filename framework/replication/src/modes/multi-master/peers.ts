import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"
import type { Message, Run } from "./message.ts"

/** Superseded incarnations remembered per peer. */
const FORMER_MAX = 16
/**
 * A peer that is silent for this long counts as unreachable. Every replica sends a message at least once a
 * second.
 */
export const PRESENT_MS = 3000
/**
 * Delay before requesting missing records from a peer that has them, and the interval between such requests.
 */
const MISSED_MS = 50
const AGAIN_MS = 250

interface Peer {
  run: Run
  /** Earlier incarnations of the peer, which `run` has superseded. */
  former: ReadonlyArray<Run>
  /** How often the peer's incarnation has changed. */
  changes: number
  /** The records on the peer's disk when it first acknowledged this incarnation as a roster member. */
  baseline: VersionVector | undefined
  heardAtMs: number
  /** The records on the peer's disk, as last reported. */
  seen: VersionVector | undefined
  /**
   * Lower bound on the dependencies of any record still to arrive from the peer. The report in `next`
   * replaces it once all records that the peer had at that time are applied here.
   */
  known: VersionVector | undefined
  next: Pick<Seen, "seen" | "since"> | undefined
  /** Time since which the peer has had records that are missing here. */
  missedSinceMs: number | undefined
  askedAtMs: number
}

type Seen = Message & { readonly _tag: "Seen" }

/**
 * Tracks the other replicas of the partition: their incarnations, their reachability, and the records that
 * they have.
 */
export class Peers {
  readonly #peers = new Map<ReplicaId, Peer>()
  readonly #replica: ReplicaId
  readonly #run: Run
  #voters: ReadonlyArray<ReplicaId> = []
  #members: ReadonlyArray<ReplicaId> = []

  constructor(replica: ReplicaId, run: Run, roster: Roster) {
    this.#replica = replica
    this.#run = run
    this.follow(roster)
  }

  /** The other voters. */
  get voters(): ReadonlyArray<ReplicaId> {
    return this.#voters
  }

  /** The other voters and standbys. */
  get members(): ReadonlyArray<ReplicaId> {
    return this.#members
  }

  /**
   * The latest known incarnation of each member. Reporting an incarnation promises that no record becomes
   * stable without it.
   */
  get heard(): ReadonlyMap<ReplicaId, Run> {
    const members = [...this.#peers].filter(([replica]) => this.#members.includes(replica))
    return new Map(members.map(([replica, { run }]) => [replica, run]))
  }

  follow({ voters, standbys }: Roster): void {
    this.#voters = voters.filter((other) => other !== this.#replica)
    this.#members = [...voters, ...standbys].filter((other) => other !== this.#replica)
  }

  /** The other members, plus reachable replicas that are about to be added or were just removed. */
  participants(nowMs: number): ReadonlyArray<ReplicaId> {
    const all = [...this.#members]
    for (const replica of this.#peers.keys())
      if (!all.includes(replica) && this.isPresent(replica, nowMs)) all.push(replica)
    return all
  }

  isPresent(replica: ReplicaId, nowMs: number): boolean {
    const peer = this.#peers.get(replica)
    return peer !== undefined && nowMs < peer.heardAtMs + PRESENT_MS
  }

  baselineOf(replica: ReplicaId): VersionVector | undefined {
    return this.#peers.get(replica)?.baseline
  }

  seenBy(replica: ReplicaId): VersionVector | undefined {
    return this.#peers.get(replica)?.seen
  }

  /**
   * Records a message from incarnation `run` of a peer. Returns `"former"` if a later incarnation has
   * superseded it.
   */
  hear(from: ReplicaId, run: Run, nowMs: number): "new" | "known" | "former" {
    const peer = this.#peers.get(from)
    if (peer?.run === run) {
      peer.heardAtMs = nowMs
      return "known"
    }
    if (peer?.former.includes(run) === true) return "former"
    this.#peers.set(from, {
      run,
      former: peer === undefined ? [] : [...peer.former, peer.run].slice(-FORMER_MAX),
      changes: (peer?.changes ?? 0) + 1,
      heardAtMs: nowMs,
      baseline: undefined,
      seen: undefined,
      known: undefined,
      next: undefined,
      missedSinceMs: undefined,
      askedAtMs: Number.NEGATIVE_INFINITY,
    })
    return "new"
  }

  /**
   * Returns the nonce for a `Probe`. Incarnation ids are unordered, so a delayed message can make a dead
   * incarnation supersede the live one. An incarnation that echoes this nonce was alive after the last
   * change, so it is the later one.
   */
  nonceFor(replica: ReplicaId): string {
    return `${this.#run}.${this.#peers.get(replica)?.changes ?? 0}`
  }

  echoed(from: ReplicaId, { nonce, run }: Message & { readonly _tag: "Echo" }): void {
    const peer = this.#peers.get(from)
    if (peer !== undefined && nonce === this.nonceFor(from))
      peer.former = peer.former.filter((other) => other !== run)
  }

  saw(from: ReplicaId, { run, seen, since, heard }: Seen): void {
    const peer = this.#peers.get(from)
    invariant(peer?.run === run, "a Seen message must come from the peer's current incarnation")
    peer.baseline = heard.get(this.#replica) === this.#run ? (peer.baseline ?? seen) : undefined
    peer.seen = seen
    peer.next ??= { seen, since }
  }

  /** Whether a reachable peer has records that are missing here. */
  isAhead(applied: VersionVector, nowMs: number): boolean {
    return [...this.#peers.values()].some(
      ({ seen, heardAtMs }) => seen !== undefined && !applied.covers(seen) && nowMs < heardAtMs + PRESENT_MS,
    )
  }

  /** Whether at least one other voter has persisted every record in `seen`. */
  holds(seen: VersionVector): boolean {
    return this.#voters.some((voter) => this.seenBy(voter)?.covers(seen) === true)
  }

  /**
   * Returns the causally stable vector: the records that all participants have, and for which every
   * concurrent record is already applied here. See Baquero, Almeida and Shoker, Pure operation-based
   * replicated data types, 2017.
   */
  stable(applied: VersionVector, since: VersionVector, nowMs: number): VersionVector {
    let stable = since.copy()
    for (const replica of this.participants(nowMs)) {
      const peer = this.#peers.get(replica)
      if (peer === undefined) return NOTHING
      if (peer.next !== undefined && applied.covers(peer.next.seen)) {
        peer.known = peer.next.since
        peer.next = undefined
      }
      if (peer.known === undefined) return NOTHING
      if (!peer.known.covers(stable)) stable = stable.meet(peer.known)
    }
    return stable
  }

  /** Returns a peer to request missing records from, once they have been missing for `REPAIR_DELAY_MS`. */
  toAsk(applied: VersionVector, nowMs: number): ReplicaId | undefined {
    let found: ReplicaId | undefined
    for (const [replica, peer] of this.#peers) {
      if (peer.seen === undefined || !this.isPresent(replica, nowMs) || applied.covers(peer.seen))
        peer.missedSinceMs = undefined
      else if (nowMs >= (peer.missedSinceMs ??= nowMs) + MISSED_MS && nowMs >= peer.askedAtMs + AGAIN_MS)
        found ??= replica
    }
    if (found !== undefined) this.asked(found, nowMs)
    return found
  }

  asked(replica: ReplicaId, nowMs: number): void {
    const peer = this.#peers.get(replica)
    if (peer !== undefined) peer.askedAtMs = nowMs
  }
}

const NOTHING = new VersionVector()
