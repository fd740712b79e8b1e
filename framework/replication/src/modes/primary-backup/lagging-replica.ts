import type { ReplicaId } from "@lockstep/core"
import type { Need } from "./backup.ts"
import { leftBehind } from "../../replica/left-behind.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import { encodePlea, type Offer, type Ship } from "./message.ts"

/** So often everybody is asked for a checkpoint, and so long the best one is waited for, milliseconds. */
const PLEAD_MS = 300
/** Where nobody has answered so many times (ten seconds), it is told. */
const VAIN_PLEAS = 33

const NOTHING: ReadonlyArray<never> = []

/**
 * A replica that the truncated log has left behind: without a checkpoint it cannot know who the primary is. Where there is one, that one is asked;
 * otherwise whoever has read the log far enough, because this replica may be the one that the others wait for.
 */
export class LaggingReplica {
  /** The first entry that the log holds. */
  readonly #firstSeq: number
  readonly #offers = new Map<ReplicaId, Offer>()
  #askedAtMs = Number.NEGATIVE_INFINITY
  #vain = 0

  constructor(firstSeq: number) {
    this.#firstSeq = firstSeq
  }

  /** Why nothing can be fetched, where that lasts. */
  get waits(): string | undefined {
    return this.#vain < VAIN_PLEAS ? undefined : leftBehind(this.#firstSeq)
  }

  /** What to say, or which checkpoint to fetch. */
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
