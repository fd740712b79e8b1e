import type { ReplicaId } from "@lockstep/core"
import type { CheckpointSource } from "./backup.ts"
import { cannotCatchUpMessage } from "../../replica/left-behind.ts"
import type { ReplicaOutput } from "../../protocol/mode.ts"
import {
  encodeCheckpointSearchRequest,
  type CheckpointOffer,
  type ReplicateRecordsMessage,
} from "./message.ts"

/**
 * Interval at which a lagging replica asks its peers for a checkpoint. The replica collects the peers' offers
 * for one interval before it chooses a checkpoint.
 */
const SEARCH_INTERVAL_MS = 300
/** Number of searches without an offer (about ten seconds) before operators are notified. */
const SEARCHES_BEFORE_REPORT = 33

const NOTHING: ReadonlyArray<never> = []

/**
 * Finds a checkpoint for a replica that has fallen behind, so that log entries were deleted before the
 * replica read them. Without those entries, the replica cannot tell which replica is the primary.
 *
 * If a primary contacts the replica, the finder chooses the primary's checkpoint. The replica cannot simply
 * wait for a primary, because the election may need this replica's participation. The finder therefore also
 * accepts any peer's checkpoint that covers the deleted entries.
 */
export class CheckpointFinder {
  /** The first entry that the log still holds. */
  readonly #firstSeq: number
  readonly #offers = new Map<ReplicaId, CheckpointOffer>()
  #searchedAtMs = Number.NEGATIVE_INFINITY
  #failedSearches = 0

  constructor(firstSeq: number) {
    this.#firstSeq = firstSeq
  }

  /** A message for operators once the search has failed for a long time, otherwise undefined. */
  get waitReason(): string | undefined {
    return this.#failedSearches < SEARCHES_BEFORE_REPORT ? undefined : cannotCatchUpMessage(this.#firstSeq)
  }

  /**
   * Runs the periodic search for a checkpoint. Returns an empty list if the next search is not yet due. If
   * peers have offered checkpoints since the last search, returns the most recent checkpoint. If no peer has,
   * returns the messages that ask the peers again.
   */
  tick(nowMs: number): ReadonlyArray<ReplicaOutput> | CheckpointSource {
    if (nowMs - this.#searchedAtMs < SEARCH_INTERVAL_MS) return NOTHING
    this.#searchedAtMs = nowMs
    const best = [...this.#offers].toSorted(([, a], [, b]) => b.log - a.log || b.checkpoint - a.checkpoint)[0]
    this.#offers.clear()
    if (best !== undefined) return { from: best[0], checkpoint: best[1].checkpoint }
    const detail = ++this.#failedSearches === SEARCHES_BEFORE_REPORT ? this.waitReason : undefined
    return [
      { _tag: "SendToPeer", bytes: encodeCheckpointSearchRequest({ firstSeq: this.#firstSeq }) },
      ...(detail === undefined ? NOTHING : [{ _tag: "Report", event: { event: "waits", detail } } as const]),
    ]
  }

  handleMessage(
    from: ReplicaId,
    message: CheckpointOffer | ReplicateRecordsMessage,
  ): CheckpointSource | undefined {
    if (message._tag === "Ship") return { from, checkpoint: message.checkpoint }
    if (message.log + 1 >= this.#firstSeq) this.#offers.set(from, message)
    return undefined
  }
}
