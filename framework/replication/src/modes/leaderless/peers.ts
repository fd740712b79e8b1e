import type { ReplicaId } from "@lockstep/core"
import type { Message } from "./message.ts"

/** Who has said nothing for so long is away, milliseconds: all say something twice a second. */
const AWAY_MS = 1600
/** And after so long it is gone: if it was removed, it is taken to be stopped. Its data is never given up for that. */
const GONE_MS = 60_000

interface Peer {
  heartbeat: Message<"Heartbeat">
  heardMs: number
  /** It has left a question unanswered, and said nothing since. */
  isLate: boolean
}

/** Which other replicas are there, and what they said of themselves last. */
export class Peers {
  readonly #peers = new Map<ReplicaId, Peer>()
  /** Counts ticks: a replica that was paused has not listened meanwhile. */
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

  hear(from: ReplicaId, message: Message): void {
    const heartbeat = message._tag === "Heartbeat" ? message : this.heartbeatOf(from)
    if (heartbeat !== undefined)
      this.#peers.set(from, { heartbeat, heardMs: this.#listenedMs, isLate: false })
  }

  heartbeatOf(replica: ReplicaId): Message<"Heartbeat"> | undefined {
    return this.#peers.get(replica)?.heartbeat
  }

  missed(replica: ReplicaId): void {
    const peer = this.#peers.get(replica)
    if (peer !== undefined) peer.isLate = true
  }

  readonly isPresent = (replica: ReplicaId): boolean =>
    this.#listenedMs < (this.#peers.get(replica)?.heardMs ?? -Infinity) + AWAY_MS

  /** Whether it can be expected to answer a read at once. */
  readonly isPrompt = (replica: ReplicaId): boolean => {
    const peer = this.#peers.get(replica)
    return peer !== undefined && !peer.isLate && peer.heartbeat.isReady && this.isPresent(replica)
  }

  /** Unlike `!isPresent`, false until this replica has listened for long enough. */
  isAway(replica: ReplicaId): boolean {
    return this.#listenedMs >= AWAY_MS && !this.isPresent(replica)
  }

  readonly isGone = (replica: ReplicaId): boolean =>
    this.#listenedMs >= (this.#peers.get(replica)?.heardMs ?? 0) + GONE_MS
}
