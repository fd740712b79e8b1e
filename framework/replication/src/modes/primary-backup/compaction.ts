import type { ReplicaState } from "./replica-state.ts"

/** Stored results are dropped this long after the request, so that replies on their way can still be repeated. */
const RESULT_GRACE_MS = 1000

/** A replica that has not caught up with the primary after this long compacts what it has, and says so. */
const CATCH_UP_MS_MAX = 5000

/**
 * One `Compact` request at one replica. The replica commits every write that was acknowledged before the request,
 * waits for the deletion of discarded pages, drops the results of those writes, and takes a checkpoint.
 */
export class Compaction {
  readonly #state: ReplicaState
  readonly #id: number
  readonly #requestedAtMs: number
  /** The commit position that covers the deletions before the request. Undefined until it is reached. */
  #covered: number | undefined
  #caveat: string | undefined
  /** The number of checkpoints that had begun when the results were dropped. Undefined until then. */
  #checkpointsBefore: number | undefined
  /** The position of the first checkpoint without those results. */
  #position: number | undefined

  constructor(state: ReplicaState, id: number) {
    this.#state = state
    this.#id = id
    this.#requestedAtMs = state.nowMs
  }

  /**
   * Does the next step. The replica has committed every write that was acknowledged by the time `freshAtMs`.
   * Returns true once the request is answered.
   */
  tick(freshAtMs: number): boolean {
    const { store, nowMs, options, emit } = this.#state
    if (options.shelf === undefined) {
      const caveat = "has no data directory, and keeps its whole history in memory"
      emit({ _tag: "Compacted", id: this.#id, position: 0, caveat })
      return true
    }
    const [isFresh, waitedMs] = [freshAtMs > this.#requestedAtMs, nowMs - this.#requestedAtMs]
    if (this.#covered === undefined && (isFresh ? !store.hasDiscardedPages : waitedMs >= CATCH_UP_MS_MAX)) {
      this.#covered = store.committed
      if (!isFresh) this.#caveat = "has not caught up with a primary, and may have missed deletions"
    }
    if (this.#covered === undefined || this.#checkpointsBefore !== undefined || waitedMs < RESULT_GRACE_MS)
      return false
    this.#checkpointsBefore = store.checkpointsBegun.count
    store.dropResults(this.#covered)
    store.wantsCheckpoint = true
    return false
  }

  /** Call this when the checkpoint at `position` is on disk. Returns true once the request is answered. */
  persisted(position: number): boolean {
    const { store, emit } = this.#state
    const begun = store.checkpointsBegun
    if (this.#covered === undefined || begun.count <= (this.#checkpointsBefore ?? begun.count)) return false
    if (position < (this.#position ??= begun.position)) return false
    // Otherwise a new backup would receive the old records, and write them to its journal.
    store.history.trim(this.#covered)
    emit({ _tag: "Compacted", id: this.#id, position, caveat: this.#caveat })
    return true
  }
}
