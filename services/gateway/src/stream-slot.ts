import type { Exchange } from "./exchange.ts"
import { Refusal } from "./problem.ts"

/**
 * Counts an event stream, or a wait for a run, against the caller's limit until the returned controller aborts.
 * The controller also aborts when the HTTP caller leaves, and when the gateway closes.
 */
export function reserveStream({ request, caller, limits }: Exchange): AbortController {
  caller.checkOpen()
  if (caller.streams.size >= limits.streamsMax)
    throw new Refusal(
      "RateLimited",
      `This caller may have ${limits.streamsMax} open event streams and waits for runs. Close one first.`,
    )
  const ending = new AbortController()
  caller.streams.add(ending)
  ending.signal.addEventListener("abort", () => caller.streams.delete(ending))
  request.signal.addEventListener("abort", () => ending.abort(), { signal: ending.signal })
  if (request.signal.aborted) ending.abort()
  return ending
}
