import { setTimeout as sleep } from "node:timers/promises"
import type { Connection } from "./connection.ts"
import { streamState } from "../log/stream.ts"

/** How long a server may lead to nothing before it is left for another, milliseconds: longer than electing a leader takes. */
export const PATIENCE_MS = 5000

/**
 * When a server is to be left: what was asked of it, again and again, came to nothing for too long. A server that is cut off from
 * its peers still answers pings, so that nothing else shows it.
 */
export class Patience {
  readonly #leave: () => void
  /** Since when nothing came of what was asked. */
  #sinceMs: number | undefined
  #askedMs = 0

  constructor(leave: () => void) {
    this.#leave = leave
  }

  /** Something is asked, or asked again. Whoever had nothing to ask for a while did not wait either. */
  asked(nowMs: number): void {
    if (this.#sinceMs === undefined || nowMs - this.#askedMs > PATIENCE_MS) this.#sinceMs = nowMs
    this.#askedMs = nowMs
    if (nowMs - this.#sinceMs <= PATIENCE_MS) return
    this.#sinceMs = undefined
    this.#leave()
  }

  /** The log answered. */
  answered(): void {
    this.#sinceMs = undefined
  }
}

/** Connections for which it is looked now whether another server knows better. */
const looking = new WeakSet<Connection>()
/** So long that is looked for: an election may take that. */
const LOOK_MS_MAX = 10_000
const LOOK_AGAIN_MS = 250
/** Whoever leads the log answers within so long, or the server is cut off from it. */
const ANSWER_MS_MAX = 500

/**
 * With the server of this connection, which is left where another one hears from the log's leader, and it does not. Where there is no leader, as for some seconds after
 * the last one died, every server leads to nothing, and none is better.
 */
export function patienceWith(connection: Connection, stream: string): Patience {
  return new Patience(() => {
    // where the line is busy, its silence says nothing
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
    // there is no other
  }
  return false
}

async function isLedAt(connection: Connection, stream: string): Promise<boolean> {
  const asked = streamState(connection, stream).catch(() => undefined)
  const state = await Promise.race([asked, sleep(ANSWER_MS_MAX)])
  return state?.isLed ?? false
}
