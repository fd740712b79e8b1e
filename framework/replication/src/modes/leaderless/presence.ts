import type { ReplicaId } from "@lockstep/core"
import type { Reply } from "./request.ts"

/** A replica that does not reply to a probe within this time is considered unreachable. */
const SILENT_MS = 750
/**
 * A probe reply expires after this long. The client then probes again and waits up to `GRACE_MS` for the
 * reply.
 */
const STALE_MS = 2000
const GRACE_MS = 100
/** A replica that declined a batch is the last choice as coordinator for this long. */
const SHUNNED_MS = 3000

interface Known {
  here: Reply<"Here"> | undefined
  heardMs: number
  /** Send time of the oldest unanswered probe. */
  askedMs: number | undefined
  declinedMs: number
}

/** Tracks which replicas a client can reach, and the client's session at each. */
export class Presence {
  readonly #known = new Map<ReplicaId, Known>()

  asked(replica: ReplicaId, nowMs: number): void {
    this.#of(replica).askedMs ??= nowMs
  }

  hear(replica: ReplicaId, reply: Reply, nowMs: number): void {
    const known = this.#of(replica)
    known.askedMs = undefined
    if (reply._tag === "Stranger") known.here = undefined
    if (reply._tag !== "Here" || reply.probe < (known.here?.probe ?? 0)) return
    known.here = reply
    known.heardMs = nowMs
  }

  /** Marks a replica as unreachable after NATS reported no responders for it. */
  unheard(replica: ReplicaId): void {
    Object.assign(this.#of(replica), { here: undefined, askedMs: Number.NEGATIVE_INFINITY })
  }

  declined(replica: ReplicaId, nowMs: number): void {
    this.#of(replica).declinedMs = nowMs
  }

  /** Returns the client's session from the replica's latest probe reply, even if that reply has expired. */
  sessionAt(replica: ReplicaId): string | undefined {
    return this.#of(replica).here?.session
  }

  isPresent(replica: ReplicaId, nowMs: number): boolean {
    const { here, heardMs, askedMs = nowMs } = this.#of(replica)
    return here !== undefined && nowMs < heardMs + STALE_MS && nowMs < askedMs + SILENT_MS
  }

  /** Whether the replica was probed so recently that its reply is still worth waiting for. */
  isAwaited(replica: ReplicaId, nowMs: number): boolean {
    return !this.isPresent(replica, nowMs) && nowMs < (this.#of(replica).askedMs ?? -Infinity) + GRACE_MS
  }

  /**
   * Returns the first replica in `present` that serves calls. Replicas that recently declined a batch come
   * last, ordered by when they declined.
   */
  coordinator(present: ReadonlyArray<ReplicaId>, nowMs: number): ReplicaId | undefined {
    const rank = (replica: ReplicaId): number => Math.max(this.#of(replica).declinedMs, nowMs - SHUNNED_MS)
    const serving = present.filter((replica) => this.#of(replica).here?.serves === true)
    return serving.toSorted((a, b) => rank(a) - rank(b))[0]
  }

  #of(replica: ReplicaId): Known {
    let known = this.#known.get(replica)
    if (known === undefined)
      this.#known.set(
        replica,
        (known = { here: undefined, heardMs: 0, askedMs: undefined, declinedMs: -Infinity }),
      )
    return known
  }
}
