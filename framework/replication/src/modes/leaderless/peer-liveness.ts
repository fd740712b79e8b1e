import type { ReplicaId } from "@lockstep/core"
import type { LeaderlessPeerMessage } from "./message.ts"

/** A peer that is silent for this long is considered away. Peers send a heartbeat twice a second. */
const AWAY_MS = 1600
/**
 * A peer that is silent for this long is considered gone. If it was removed from the roster, it is assumed to
 * be stopped. Silence alone never causes its data to be written off.
 */
const GONE_MS = 60_000

interface Peer {
  heartbeat: LeaderlessPeerMessage<"Heartbeat">
  lastSeenMs: number
  /** True if the peer missed a request and has sent nothing since. */
  isLate: boolean
}

/** Tracks which peers are reachable, and the latest heartbeat of each. */
export class PeerLiveness {
  readonly #peers = new Map<ReplicaId, Peer>()
  /** Time spent listening, accumulated per tick so that a local pause does not count as peer silence. */
  #listenedMs = 0

  get listenedMs(): number {
    return this.#listenedMs
  }

  get present(): ReadonlyArray<ReplicaId> {
    return [...this.#peers.keys()].filter(this.isPresent)
  }

  tick(ms: number): void {
    this.#listenedMs += Math.min(ms, AWAY_MS / 4)
  }

  recordMessage(from: ReplicaId, message: LeaderlessPeerMessage): void {
    const heartbeat = message._tag === "Heartbeat" ? message : this.heartbeatOf(from)
    if (heartbeat !== undefined)
      this.#peers.set(from, { heartbeat, lastSeenMs: this.#listenedMs, isLate: false })
  }

  heartbeatOf(replica: ReplicaId): LeaderlessPeerMessage<"Heartbeat"> | undefined {
    return this.#peers.get(replica)?.heartbeat
  }

  markLate(replica: ReplicaId): void {
    const peer = this.#peers.get(replica)
    if (peer !== undefined) peer.isLate = true
  }

  readonly isPresent = (replica: ReplicaId): boolean =>
    this.#listenedMs < (this.#peers.get(replica)?.lastSeenMs ?? -Infinity) + AWAY_MS

  /** Whether the peer is ready, reachable and likely to reply to a read immediately. */
  readonly isResponsive = (replica: ReplicaId): boolean => {
    const peer = this.#peers.get(replica)
    return peer !== undefined && !peer.isLate && peer.heartbeat.isReady && this.isPresent(replica)
  }

  /** Like `!isPresent`, but false until this replica has been listening for `AWAY_MS`. */
  isAway(replica: ReplicaId): boolean {
    return this.#listenedMs >= AWAY_MS && !this.isPresent(replica)
  }

  readonly isGone = (replica: ReplicaId): boolean =>
    this.#listenedMs >= (this.#peers.get(replica)?.lastSeenMs ?? 0) + GONE_MS
}
