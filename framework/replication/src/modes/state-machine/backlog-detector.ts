/** The most log time that a replica without a backlog reads between two ticks: twice their interval. */
const LOG_NS_PER_TICK_MAX = 1_000_000_000n

/**
 * Detects that a replica has reached the live end of the log. The log grows during a replay, so the end that
 * the replica saw when it connected is long past by then.
 *
 * A replica with a backlog reads entries faster than they were written. The detector therefore compares log
 * time with ticks, and needs no synchronized clocks.
 */
export class BacklogDetector {
  /** The log time of the last entry that was read before the previous tick. */
  #timeNs: bigint | undefined
  #isCleared = false

  /** True from the first tick that found no backlog. */
  get isCleared(): boolean {
    return this.#isCleared
  }

  /** Call once per tick after the replay, with the log time of the last entry read. */
  tick(timeNs: bigint): void {
    this.#isCleared ||= this.#timeNs !== undefined && timeNs - this.#timeNs <= LOG_NS_PER_TICK_MAX
    this.#timeNs = timeNs
  }
}
