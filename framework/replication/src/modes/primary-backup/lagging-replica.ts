import type { ReplicaId } from "@lockstep/core"
import type { Need } from "./backup.ts"
import { leftBehind } from "../../replica/left-behind.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import { encodePlea, type Offer, type Ship } from "./message.ts"

/** Interval between checkpoint searches, which is also how long offers are collected. */
const PLEAD_MS = 300
/** Number of searches without an offer (about ten seconds) before operators are notified. */
const VAIN_PLEAS = 33

const NOTHING: ReadonlyArray<never> = []

/**
 * Finds a checkpoint for a replica that has fallen behind the truncated log, and so cannot know the current
 * primary. Uses the primary's checkpoint if a primary makes contact. Otherwise uses any peer that has read
 * the log far enough, because the election may be waiting for this replica.
 */
export class LaggingReplica {
  /** The first entry that the log still holds. */
  readonly #firstSeq: number
  readonly #offers = new Map<ReplicaId, Offer>()
  #askedAtMs = Number.NEGATIVE_INFINITY
  #vain = 0

  constructor(firstSeq: number) {
    this.#firstSeq = firstSeq
  }

  /** A message for operators once the search has failed for a long time, otherwise undefined. */
  get waits(): string | undefined {
    return this.#vain < VAIN_PLEAS ? undefined : leftBehind(this.#firstSeq)
  }

  /** Returns the best checkpoint offered since the last search, or the outputs that start another search. */
  tick(nowMs: number): ReadonlyArray<ReplicaOutput> | Need {
    if (nowMs - this.#askedAtMs < PLEAD_MS) return NOTHING
    this.#askedAtMs = nowMs
    const best = [...this.#offers].toSorted(([, a], [, b]) => b.log - a.log || b.checkpoint - a.checkpoint)[0]
    this.#offers.clear()
    if (best !== undefined) return { from: best[0], checkpoint: best[1].checkpoint }
    const detail = ++this.#vain === VAIN_PLEAS ? this.waits : undefined
    return [
      { _tag: "Tell", bytes: encodePlea({ firstSeq: this.#firstSeq }) },
      ...(detail === undefined ? NOTHING : [{ _tag: "Report", event: { event: "waits", detail } } as const]),
    ]
  }

  hear(from: ReplicaId, message: Offer | Ship): Need | undefined {
    if (message._tag === "Ship") return { from, checkpoint: message.checkpoint }
    if (message.log + 1 >= this.#firstSeq) this.#offers.set(from, message)
    return undefined
  }
}
