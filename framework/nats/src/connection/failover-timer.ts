import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "./connection.ts"
import { readStreamState } from "../log/stream.ts"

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
   * Records a request or a retry. The timer restarts after an idle period, which does not count as waiting.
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

/** Connections for which another server is currently being probed. */
const probing = new WeakSet<Connection>()
/** How long to probe another server. Long enough for a leader election. */
const PROBE_MS_MAX = 10_000
const PROBE_INTERVAL_MS = 250
/**
 * A server that cannot get a reply from the stream leader within this time is considered partitioned from it.
 */
const LEADER_TIMEOUT_MS = 500

/**
 * Creates a timer that switches the connection to another server, but only if that server can reach the
 * stream leader and the current one cannot. During an election no server makes progress, so switching would
 * not help.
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
