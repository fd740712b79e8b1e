/**
 * The data needed to roll back a failed command under execution rules up to 5: an earlier snapshot of the actor's
 * state, and the calls executed since that snapshot. A rollback restores the snapshot and replays the calls.
 * This avoids copying the state before every command.
 */
export class UndoLog<Call> {
  readonly state: Buffer
  readonly calls: Array<Call> = []
  #callsMax: number

  constructor(state: Buffer) {
    this.state = state
    this.#callsMax = Math.min(CALLS_MAX, CALLS_MIN + state.length / BYTES_PER_CALL)
  }

  /** Whether the log is full and should be replaced by a new snapshot. */
  get isDue(): boolean {
    return this.calls.length >= this.#callsMax
  }

  /**
   * Lowers the undo log's capacity to one call, so that a new snapshot of the actor soon replaces the log.
   * Otherwise, each of a series of failing commands would replay the same recorded calls to roll back.
   */
  expire(): void {
    this.#callsMax = 1
  }

  /**
   * Doubles the number of calls that the undo log may hold. Used when a new snapshot is due but the actor's
   * state cannot be encoded. Growth is bounded, because the next checkpoint discards the undo log.
   */
  extend(): void {
    this.#callsMax = 2 * this.calls.length
  }
}

// A larger state is snapshotted less often, which keeps the cost per call roughly constant.
const CALLS_MIN = 32
const CALLS_MAX = 1024
const BYTES_PER_CALL = 256
