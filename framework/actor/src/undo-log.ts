/**
 * Lets a deterministic actor return to its state before a failed command, without a copy for each command:
 * it holds an earlier state and the calls since, which are executed again.
 */
export class UndoLog<Call> {
  readonly state: Buffer
  readonly calls: Array<Call> = []
  #callsMax: number

  constructor(state: Buffer) {
    this.state = state
    this.#callsMax = Math.min(CALLS_MAX, CALLS_MIN + state.length / BYTES_PER_CALL)
  }

  /** Whether a newer state should replace this log. */
  get isDue(): boolean {
    return this.calls.length >= this.#callsMax
  }

  /** Asks for a newer state before the next call, so that repeated failures do not repeat the same calls. */
  expire(): void {
    this.#callsMax = 1
  }

  /** The actor's state cannot be encoded now. The log goes on, at most until the next checkpoint. */
  extend(): void {
    this.#callsMax = 2 * this.calls.length
  }
}

// A larger state is encoded less often, so the cost per call stays about the same.
const CALLS_MIN = 32
const CALLS_MAX = 1024
const BYTES_PER_CALL = 256
