/**
 * Rolls a deterministic actor back to its state before a failed command, without a copy per command. Holds an
 * earlier snapshot and the calls since, which a rollback replays.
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

  /** Requests a new snapshot before the next call, so that repeated failures do not replay the same calls. */
  expire(): void {
    this.#callsMax = 1
  }

  /**
   * Lets the log grow because the actor's state cannot be encoded right now. The next checkpoint drops the
   * log at the latest.
   */
  extend(): void {
    this.#callsMax = 2 * this.calls.length
  }
}

// A larger state is snapshotted less often, which keeps the cost per call roughly constant.
const CALLS_MIN = 32
const CALLS_MAX = 1024
const BYTES_PER_CALL = 256
