/** Interval between liveness checks of a NATS connection. */
export const LIVENESS_CHECK_MS = 250
/** Maximum time without any incoming byte while a PING is outstanding. */
const SILENCE_MS_MAX = 2000
/**
 * Assumed minimum throughput. The timeout is extended by the time needed to transfer the data queued ahead of
 * a PING.
 */
const BYTES_PER_SECOND = 256 * 1024
/**
 * Maximum value of the detector's timeout factor. The detector multiplies the time allowed for transferring
 * queued data by this factor. The factor starts at 1 and doubles whenever a connection times out with much
 * data queued, because that connection may have been slow rather than dead.
 */
const TIMEOUT_FACTOR_MAX = 8
const LARGE_BACKLOG_BYTES = 64 * 1024

/**
 * Detects a dead NATS server. Any incoming byte counts as a sign of life, even in the middle of a very large
 * message. The detector measures silence by counting its periodic checks instead of reading a clock. No
 * checks run while the event loop is blocked, so a blocked event loop cannot cause a false timeout.
 */
export class FailureDetector {
  #readBytes = 0
  #silentChecks = 0
  #timeoutFactor = 1

  /**
   * Restarts the timeout, as if the server had just sent data. `readBytes` is the total number of bytes read
   * from the socket so far.
   */
  reset(readBytes: number): void {
    this.#readBytes = readBytes
    this.#silentChecks = 0
  }

  /**
   * Runs one liveness check. `readBytes` is the total number of bytes read from the socket so far.
   * `aheadBytes` is the number of unacknowledged bytes that were sent before the oldest unanswered PING. It
   * is undefined if all PINGs have been answered.
   */
  check(readBytes: number, aheadBytes: number | undefined): "alive" | "dead" {
    if (readBytes !== this.#readBytes || aheadBytes === undefined) {
      this.reset(readBytes)
      return "alive"
    }
    this.#silentChecks++
    const transferMs = (aheadBytes / BYTES_PER_SECOND) * 1000 * this.#timeoutFactor
    if (this.#silentChecks * LIVENESS_CHECK_MS < SILENCE_MS_MAX + transferMs) return "alive"
    if (aheadBytes >= LARGE_BACKLOG_BYTES)
      this.#timeoutFactor = Math.min(2 * this.#timeoutFactor, TIMEOUT_FACTOR_MAX)
    return "dead"
  }
}
