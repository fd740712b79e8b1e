import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "../connection/connection.ts"
import { readStreamState } from "./stream.ts"

/** Time without progress before the client fails over to another server. Longer than a leader election. */
export const FAILOVER_TIMEOUT_MS = 5000

/**
 * Triggers a failover when repeated requests get no reply for `FAILOVER_TIMEOUT_MS`. A NATS server that is
 * partitioned from its peers still answers pings, so lack of progress is the only symptom.
 */
export class FailoverTimer {
  readonly #failOver: () => void
  /** Send time of the first request since the last reply. */
  #sinceMs: number | undefined
  #lastRequestMs = 0

  constructor(failOver: () => void) {
    this.#failOver = failOver
  }

  /**
   * Records that a request was sent or resent. Triggers the failover if requests have gone unanswered for
   * longer than `FAILOVER_TIMEOUT_MS`. If no request was sent for that long, the client was idle rather than
   * waiting, so the timer starts over.
   */
  requestSent(nowMs: number): void {
    if (this.#sinceMs === undefined || nowMs - this.#lastRequestMs > FAILOVER_TIMEOUT_MS)
      this.#sinceMs = nowMs
    this.#lastRequestMs = nowMs
    if (nowMs - this.#sinceMs <= FAILOVER_TIMEOUT_MS) return
    this.#sinceMs = undefined
    this.#failOver()
  }

  /** Resets the timer after a reply from the log. */
  replyReceived(): void {
    this.#sinceMs = undefined
  }
}

/** The connections that are currently testing whether another NATS server can reach the stream's leader. */
const probing = new WeakSet<Connection>()
/**
 * Maximum time spent testing whether another NATS server can reach the stream's leader. Long enough for a
 * leader election to finish.
 */
const PROBE_MS_MAX = 10_000
const PROBE_INTERVAL_MS = 250
/**
 * A server that cannot get a reply from the stream leader within this time is considered partitioned from it.
 */
const LEADER_TIMEOUT_MS = 500

/**
 * Creates a timer that may switch the connection to another NATS server when requests go unanswered. The
 * switch happens only if the other server can reach the stream's leader and the current server cannot. During
 * a leader election, for example, no server makes progress, so switching would not help.
 */
export function failoverTimerFor(connection: Connection, stream: string): FailoverTimer {
  return new FailoverTimer(() => {
    // Silence on a backlogged connection is not evidence of a partition.
    if (connection.isLagging || probing.has(connection)) return
    probing.add(connection)
    void isBetterElsewhere(connection, stream).then((isBetter) => {
      probing.delete(connection)
      return isBetter && connection.switchServer()
    })
  })
}

async function isBetterElsewhere(connection: Connection, stream: string): Promise<boolean> {
  const untilMs = performance.now() + PROBE_MS_MAX
  try {
    await using other = await connection.openToOtherServer()
    while (performance.now() < untilMs && !connection.nats.isClosed()) {
      if (await reachesLeader(other, stream)) return !(await reachesLeader(connection, stream))
      await sleep(PROBE_INTERVAL_MS)
    }
  } catch {
    // No other server is reachable.
  }
  return false
}

async function reachesLeader(connection: Connection, stream: string): Promise<boolean> {
  const request = readStreamState(connection, stream).catch(() => undefined)
  const state = await Promise.race([request, sleep(LEADER_TIMEOUT_MS)])
  return state?.isLed ?? false
}
