/** Interval between liveness checks of a NATS connection. */
export const LOOK_MS = 250
/** Maximum time without any incoming byte while a PING is outstanding. */
const SILENCE_MS_MAX = 2000
/**
 * Assumed minimum throughput. The timeout is extended by the time needed to transfer the data queued ahead of
 * a PING.
 */
const BYTES_PER_SECOND = 256 * 1024
/**
 * A connection that timed out with a large backlog may just have been slow. Each such timeout doubles the
 * transfer allowance, up to this factor.
 */
const LENIENCE_MAX = 8
const MUCH_BYTES = 64 * 1024

/**
 * Detects a dead NATS server. Any incoming byte counts as a sign of life, even in the middle of a very large
 * message. Time is counted in checks, not on a clock, so a blocked event loop cannot cause a false timeout.
 */
export class Pulse {
  #readBytes = 0
  #silentLooks = 0
  #lenience = 1

  /** Restarts the silence count. `readBytes` is the number of bytes read from the socket so far. */
  begin(readBytes: number): void {
    this.#readBytes = readBytes
    this.#silentLooks = 0
  }

  /**
   * Runs one liveness check. `aheadBytes` is the unacknowledged data sent before the oldest outstanding PING,
   * or undefined if no PING is outstanding.
   */
  look(readBytes: number, aheadBytes: number | undefined): "alive" | "dead" {
    if (readBytes !== this.#readBytes || aheadBytes === undefined) {
      this.begin(readBytes)
      return "alive"
    }
    this.#silentLooks++
    const carryingMs = (aheadBytes / BYTES_PER_SECOND) * 1000 * this.#lenience
    if (this.#silentLooks * LOOK_MS < SILENCE_MS_MAX + carryingMs) return "alive"
    if (aheadBytes >= MUCH_BYTES) this.#lenience = Math.min(2 * this.#lenience, LENIENCE_MAX)
    return "dead"
  }
}
