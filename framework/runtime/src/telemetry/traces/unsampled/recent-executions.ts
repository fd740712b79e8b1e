/**
 * Number of executed batches that a replica remembers, so that it can create spans for their commands later
 * if a client asks.
 */
export const RECENT_EXECUTIONS_MAX = 2048
/** Size of the ring buffer that holds the outcomes of recent batches. */
export const RECENT_OUTCOME_BYTES_MAX = 4 * 1024 * 1024

/** Timing and outcomes of one executed batch. `startMs` and `endMs` use the `performance.now()` clock. */
export interface RecentExecution {
  readonly count: number
  /** The time at which NATS stored the batch in the log, in Unix epoch milliseconds. */
  readonly orderedMs: number
  readonly startMs: number
  readonly endMs: number
  /**
   * The encoded results of the batch's commands. Undefined if the ring buffer does not hold them, for example
   * because newer results overwrote them. The array is a view into the ring buffer, and is valid only until
   * the next `add()`.
   */
  readonly outcomes: Uint8Array | undefined
  /** Indexes of the commands that have already been traced retroactively. */
  readonly told: Set<number>
}

type NewExecution = Omit<RecentExecution, "told"> & { readonly outcomes: Uint8Array }

/**
 * A ring buffer of the batches that a replica executed most recently, with enough detail to trace their
 * commands retroactively.
 */
export class RecentExecutions {
  readonly #seqs = new Float64Array(RECENT_EXECUTIONS_MAX)
  readonly #counts = new Float64Array(RECENT_EXECUTIONS_MAX)
  readonly #orderedMs = new Float64Array(RECENT_EXECUTIONS_MAX)
  readonly #startMs = new Float64Array(RECENT_EXECUTIONS_MAX)
  readonly #endMs = new Float64Array(RECENT_EXECUTIONS_MAX)
  /**
   * Ring buffer that holds copies of the encoded results of recent batches. Retaining the original reply
   * buffers would be slower than copying: it delays the reuse of their memory, which costs about 5% of a
   * replica's CPU time.
   */
  readonly #outcomes = Buffer.allocUnsafeSlow(RECENT_OUTCOME_BYTES_MAX)
  /**
   * For each batch, the offset at which its results start. An offset counts from the first byte ever written,
   * so take it modulo the ring buffer's size to get an index. The offset is −1 if the results were larger
   * than the buffer.
   */
  readonly #starts = new Float64Array(RECENT_EXECUTIONS_MAX)
  readonly #lengths = new Float64Array(RECENT_EXECUTIONS_MAX)
  #written = 0
  readonly #told: Array<Set<number> | undefined> = Array.from({ length: RECENT_EXECUTIONS_MAX })
  #added = 0

  add(seq: number, execution: NewExecution): void {
    const slot = this.#added++ % RECENT_EXECUTIONS_MAX
    this.#seqs[slot] = seq
    this.#counts[slot] = execution.count
    this.#orderedMs[slot] = execution.orderedMs
    this.#startMs[slot] = execution.startMs
    this.#endMs[slot] = execution.endMs
    this.#starts[slot] = this.#write(execution.outcomes)
    this.#lengths[slot] = execution.outcomes.length
    this.#told[slot] = undefined
  }

  find(seq: number): RecentExecution | undefined {
    const slot = seq > 0 ? this.#seqs.indexOf(seq) : -1
    if (slot === -1) return undefined
    return {
      count: this.#counts[slot] ?? 0,
      orderedMs: this.#orderedMs[slot] ?? 0,
      startMs: this.#startMs[slot] ?? 0,
      endMs: this.#endMs[slot] ?? 0,
      outcomes: this.#outcomesOf(slot),
      told: (this.#told[slot] ??= new Set()),
    }
  }

  /** Copies outcomes into the ring buffer. Returns their offset, or −1 if they do not fit. */
  #write(outcomes: Uint8Array): number {
    const { length } = outcomes
    if (length > RECENT_OUTCOME_BYTES_MAX) return -1
    const left = RECENT_OUTCOME_BYTES_MAX - (this.#written % RECENT_OUTCOME_BYTES_MAX)
    const start = this.#written + (length > left ? left : 0) // never wrap within one batch
    this.#outcomes.set(outcomes, start % RECENT_OUTCOME_BYTES_MAX)
    this.#written = start + length
    return start
  }

  #outcomesOf(slot: number): Uint8Array | undefined {
    const [start, length] = [this.#starts[slot] ?? -1, this.#lengths[slot] ?? 0]
    if (start === -1 || this.#written - start > RECENT_OUTCOME_BYTES_MAX) return undefined
    const at = start % RECENT_OUTCOME_BYTES_MAX
    return this.#outcomes.subarray(at, at + length)
  }
}
