import type { Exchange } from "./exchange.ts"
import { Refusal } from "./problem.ts"

/**
 * Counts an event stream, or a wait for a run, against the limits until the returned controller aborts.
 * The controller also aborts when the HTTP caller leaves, and when the gateway closes.
 */
export function reserveStream({ request, caller, user, limits }: Exchange): AbortController {
  caller.checkOpen()
  if (user !== undefined && user.streams.size >= limits.userStreamsMax)
    throw full("user", limits.userStreamsMax)
  if (caller.streams.size >= limits.streamsMax) throw full("caller", limits.streamsMax)
  const ending = new AbortController()
  for (const { streams } of user === undefined ? [caller] : [caller, user]) {
    streams.add(ending)
    ending.signal.addEventListener("abort", () => streams.delete(ending))
  }
  request.signal.addEventListener("abort", () => ending.abort(), { signal: ending.signal })
  if (request.signal.aborted) ending.abort()
  return ending
}

function full(owner: "user" | "caller", streamsMax: number): Refusal {
  return new Refusal(
    "RateLimited",
    `This ${owner} may have ${streamsMax} open event streams and waits for runs. Close one first.`,
  )
}
