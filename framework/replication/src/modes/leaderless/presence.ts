import type { ReplicaId } from "@lockstep/core"
import type { Reply } from "./request.ts"

/** Who leaves a probe unanswered for so long is away, milliseconds. */
const SILENT_MS = 750
/** What a replica said so long ago may be untrue: it is asked anew, and waited for so long. */
const STALE_MS = 2000
const GRACE_MS = 100
/** One that has declined a batch comes last for so long. */
const SHUNNED_MS = 3000

interface Known {
  here: Reply<"Here"> | undefined
  heardMs: number
  /** When the oldest probe was sent that it has not answered. */
  askedMs: number | undefined
  declinedMs: number
}

/** Which replicas a client reaches, and its session at each. */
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

  /** Nobody listens in its name. */
  unheard(replica: ReplicaId): void {
    Object.assign(this.#of(replica), { here: undefined, askedMs: Number.NEGATIVE_INFINITY })
  }

  declined(replica: ReplicaId, nowMs: number): void {
    this.#of(replica).declinedMs = nowMs
  }

  /** As it said last, however long ago. */
  sessionAt(replica: ReplicaId): string | undefined {
    return this.#of(replica).here?.session
  }

  isPresent(replica: ReplicaId, nowMs: number): boolean {
    const { here, heardMs, askedMs = nowMs } = this.#of(replica)
    return here !== undefined && nowMs < heardMs + STALE_MS && nowMs < askedMs + SILENT_MS
  }

  /** It was asked a moment ago, and may well be there. */
  isAwaited(replica: ReplicaId, nowMs: number): boolean {
    return !this.isPresent(replica, nowMs) && nowMs < (this.#of(replica).askedMs ?? -Infinity) + GRACE_MS
  }

  /** The first of these that serves; of those that have declined something lately, the one that did so first. */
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
