import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "./connection.ts"
import { streamState } from "../log/stream.ts"

/** Time without progress before the client fails over to another server. Longer than a leader election. */
export const PATIENCE_MS = 5000

/**
 * Triggers a failover when repeated requests get no reply for `FAILOVER_TIMEOUT_MS`. A NATS server that is
 * partitioned from its peers still answers pings, so lack of progress is the only symptom.
 */
export class Patience {
  readonly #leave: () => void
  /** Send time of the first request since the last reply. */
  #sinceMs: number | undefined
  #askedMs = 0

  constructor(leave: () => void) {
    this.#leave = leave
  }

  /**
   * Records a request or a retry. The timer restarts after an idle period, which does not count as waiting.
   */
  asked(nowMs: number): void {
    if (this.#sinceMs === undefined || nowMs - this.#askedMs > PATIENCE_MS) this.#sinceMs = nowMs
    this.#askedMs = nowMs
    if (nowMs - this.#sinceMs <= PATIENCE_MS) return
    this.#sinceMs = undefined
    this.#leave()
  }

  /** Resets the timer after a reply from the log. */
  answered(): void {
    this.#sinceMs = undefined
  }
}

/** Connections for which another server is currently being probed. */
const looking = new WeakSet<Connection>()
/** How long to probe another server. Long enough for a leader election. */
const LOOK_MS_MAX = 10_000
const LOOK_AGAIN_MS = 250
/**
 * A server that cannot get a reply from the stream leader within this time is considered partitioned from it.
 */
const ANSWER_MS_MAX = 500

/**
 * Creates a timer that switches the connection to another server, but only if that server can reach the
 * stream leader and the current one cannot. During an election no server makes progress, so switching would
 * not help.
 */
export function patienceWith(connection: Connection, stream: string): Patience {
  return new Patience(() => {
    // Silence on a backlogged connection is not evidence of a partition.
    if (connection.isLate || looking.has(connection)) return
    looking.add(connection)
    void isBetterElsewhere(connection, stream).then((isBetter) => {
      looking.delete(connection)
      return isBetter && connection.leave()
    })
  })
}

async function isBetterElsewhere(connection: Connection, stream: string): Promise<boolean> {
  const untilMs = performance.now() + LOOK_MS_MAX
  try {
    await using other = await connection.beside()
    while (performance.now() < untilMs && !connection.nats.isClosed()) {
      if (await isLedAt(other, stream)) return !(await isLedAt(connection, stream))
      await sleep(LOOK_AGAIN_MS)
    }
  } catch {
    // No other server is reachable.
  }
  return false
}

async function isLedAt(connection: Connection, stream: string): Promise<boolean> {
  const asked = streamState(connection, stream).catch(() => undefined)
  const state = await Promise.race([asked, sleep(ANSWER_MS_MAX)])
  return state?.isLed ?? false
}
