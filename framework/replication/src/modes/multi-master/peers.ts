import { invariant, type ReplicaId, type Roster } from "@lockstep/core"
import { VersionVector } from "../../crdt/version.ts"
import type { Message, Run } from "./message.ts"

/** Superseded runs that are remembered per peer. */
const FORMER_MAX = 16
/** Who has said nothing for so long cannot be reached, milliseconds: all say something each second. */
export const PRESENT_MS = 3000
/** What somebody has, and was not received, is asked for after so long, and again after so long, milliseconds. */
const MISSED_MS = 50
const AGAIN_MS = 250

interface Peer {
  run: Run
  /** Runs that this one has superseded. */
  former: ReadonlyArray<Run>
  /** Counts the changes of its run. */
  changes: number
  /** What it had on its disk when it first acknowledged this replica's run as a member's. */
  baseline: VersionVector | undefined
  heardAtMs: number
  /** What it has on its disk, as it said last. */
  seen: VersionVector | undefined
  /** What all that it writes is known to have seen, where all that it had by then is here, too; and what may be that next. */
  known: VersionVector | undefined
  next: Pick<Seen, "seen" | "since"> | undefined
  /** Since when it has something that is missing here. */
  missedSinceMs: number | undefined
  askedAtMs: number
}

type Seen = Message & { readonly _tag: "Seen" }

/** What the other replicas of the partition are known to have. */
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

  /** The last run heard of each member. Naming a run promises that nothing becomes stable without it. */
  get heard(): ReadonlyMap<ReplicaId, Run> {
    const members = [...this.#peers].filter(([replica]) => this.#members.includes(replica))
    return new Map(members.map(([replica, { run }]) => [replica, run]))
  }

  follow({ voters, standbys }: Roster): void {
    this.#voters = voters.filter((other) => other !== this.#replica)
    this.#members = [...voters, ...standbys].filter((other) => other !== this.#replica)
  }

  /** The members, and running replicas that are about to be added or were just removed. */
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

  /** Somebody says something in this run. `"former"`: another run of it has begun since. */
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
   * Runs have no order, so a late message can make a dead run supersede the live one. A run that echoes this
   * nonce was alive after the last change, and so is the later one.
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
    invariant(peer?.run === run, "only a peer's current run is believed")
    peer.baseline = heard.get(this.#replica) === this.#run ? (peer.baseline ?? seen) : undefined
    peer.seen = seen
    peer.next ??= { seen, since }
  }

  /** Whether somebody who is there has something that is missing here. */
  isAhead(applied: VersionVector, nowMs: number): boolean {
    return [...this.#peers.values()].some(
      ({ seen, heardAtMs }) => seen !== undefined && !applied.covers(seen) && nowMs < heardAtMs + PRESENT_MS,
    )
  }

  /** Whether another voter has all of this. */
  holds(seen: VersionVector): boolean {
    return this.#voters.some((voter) => this.seenBy(voter)?.covers(seen) === true)
  }

  /**
   * What all participants have, and everything that was written without having seen it is here: nothing will come that is concurrent to it. (Baquero, Almeida and Shoker,
   * Pure operation-based replicated data types, 2017: causal stability.)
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

  /** Whom to ask for what is missing here, if it has been for a while. */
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
