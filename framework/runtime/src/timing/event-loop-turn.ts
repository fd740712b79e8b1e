import { realTime } from "./real-time.ts"

/** Runs a task once the event loop has read all ready sockets. */
export const atEndOfTurn: (task: () => void) => void = realTime.setImmediate

/** The time that the executors of a process may use in one turn. Leases and heartbeats need the turns between. */
const TURN_MS_MAX = 25

/** After a turn of this length, its waiters rest, so that a lease is renewed and short calls commit meanwhile. */
const BLOCKED_TURN_MS = 250
const REST_MS = 100

let turn: { readonly untilMs: number; readonly ended: Promise<void> } | undefined

/** Returns a promise of the next turn, if this one has lasted too long. Waiters resume in the order of their calls. */
export function pauseIfTurnIsLong(): Promise<void> | undefined {
  const nowMs = performance.now()
  turn ??= {
    untilMs: nowMs + TURN_MS_MAX,
    ended: new Promise((resolve) =>
      atEndOfTurn(() => {
        turn = undefined
        if (performance.now() - nowMs < BLOCKED_TURN_MS) resolve()
        else realTime.setTimeout(resolve, REST_MS)
      }),
    ),
  }
  return nowMs < turn.untilMs ? undefined : turn.ended
}
