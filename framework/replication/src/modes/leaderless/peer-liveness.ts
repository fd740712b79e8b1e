import type { ReplicaId } from "@lockstep/core"
import type { LeaderlessPeerMessage } from "./message.ts"

/** A peer that is silent for this long is considered away. Peers send a heartbeat twice a second. */
const AWAY_MS = 1600
/**
 * A peer that is silent for this long is considered gone. If such a peer has also been removed from the
 * group, this replica assumes that the peer's process has stopped. This replica still waits for any writes
 * that only that peer holds: silence alone is never a reason to accept their loss.
 */
const GONE_MS = 60_000

interface Peer {
  heartbeat: LeaderlessPeerMessage<"Heartbeat">
  lastSeenMs: number
  /** True if the peer did not answer a read request in time and has sent no message since. */
  isLate: boolean
}

/** Tracks which peers are reachable, and the latest heartbeat of each. */
export class PeerLiveness {
  readonly #peers = new Map<ReplicaId, Peer>()
  /**
   * Total time for which this replica has been listening for peer messages. Peers' silence is measured on
   * this clock. Each timer tick adds only a limited amount, so that a pause of this process does not make the
   * peers appear silent.
   */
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

  /**
   * Whether the peer has been silent for at least `AWAY_MS`. Always false during the first `AWAY_MS` after
   * this replica starts, when peers may not have had time to send a heartbeat.
   */
  isAway(replica: ReplicaId): boolean {
    return this.#listenedMs >= AWAY_MS && !this.isPresent(replica)
  }

  readonly isGone = (replica: ReplicaId): boolean =>
    this.#listenedMs >= (this.#peers.get(replica)?.lastSeenMs ?? 0) + GONE_MS
}
