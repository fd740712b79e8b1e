import { ActorError, InvalidArgument, type RunHandle, type RunStatus } from "lockstep"
import { type DynamicClient, toJson } from "lockstep/dynamic"
import { type Exchange, jsonResponse } from "./exchange.ts"
import { checkMethod, quote, Refusal } from "./problem.ts"
import { reserveStream } from "./stream-slot.ts"
import { queryOf } from "./query.ts"
import { segmentsOf } from "./url.ts"

/** The longest wait. Common proxies end a silent request after a minute. */
export const WAIT_SECONDS_MAX = 50

/** Answers `/runs/{id}` and `/runs/{id}/cancel`. */
export async function answerRuns(exchange: Exchange, client: DynamicClient): Promise<Response> {
  const { request, caller } = exchange
  const [id = "", ...rest] = segmentsOf(exchange.path.slice("/runs/".length).replace(/\/$/, ""))
  const isCancel = rest.length === 1 && rest[0] === "cancel"
  if (id === "" || (rest.length > 0 && !isCancel))
    throw new Refusal("NotFound", "A run's paths are /runs/{id} and /runs/{id}/cancel.")
  if (isCancel) checkMethod(request, "POST")
  else checkMethod(request, "GET", "To cancel the run, POST to /runs/{id}/cancel. ")
  if (queryOf(request.url).size > 0)
    throw new Refusal(
      "InvalidRequest",
      'The route takes no query parameters. To wait for the end of a run, GET it with the header "Prefer: wait=30".',
    )
  caller.beginCall()
  try {
    const run = client.run(id)
    if (isCancel) exchange.worstEffect = "unknown"
    const status = await (isCancel ? run.cancel() : statusAfterWait(exchange, run))
    return jsonResponse(JSON.stringify(toJson(status)))
  } catch (cause) {
    if (!isUnknownRun(cause)) throw cause
    throw new Refusal(
      "UnknownRun",
      `There is no run ${quote(id)}. Use the id that its start returned. A run is forgotten at most a day after its end.`,
    )
  } finally {
    caller.endCall()
  }
}

/** Returns the response to the start of a run. The URLs are relative, because a proxy may change the host. */
export function startedResponse(id: string, basePath: string, session: string): Response {
  const statusUrl = `${basePath}/runs/${encodeURIComponent(id)}`
  return new Response(JSON.stringify({ id, statusUrl, cancelUrl: `${statusUrl}/cancel` }), {
    status: 202,
    headers: {
      "content-type": "application/json",
      "cache-control": "no-store",
      location: statusUrl,
      ...(session !== "" && { "lockstep-session": session }),
    },
  })
}

/** The wait ends with the run, at its limit, when the HTTP caller leaves, or when the gateway closes. */
async function statusAfterWait(exchange: Exchange, run: RunHandle): Promise<RunStatus> {
  const { request } = exchange
  const [status, waitMs] = [await run.status(), waitMsOf(request.headers)]
  if (status.endedMs !== undefined || waitMs === 0 || exchange.caller.isClosing) return status
  const ending = reserveStream(exchange)
  const timer = setTimeout(() => ending.abort(), waitMs)
  await run.result({ signal: ending.signal }).catch(() => undefined) // the status reports any failure
  clearTimeout(timer)
  ending.abort()
  return request.signal.aborted ? status : run.status()
}

/** Reads `Prefer: wait=SECONDS`. RFC 7240 requires a server to ignore a preference that it cannot read. */
function waitMsOf(headers: Headers): number {
  const [, seconds = 0] = /(?:^|,)\s*wait\s*=\s*"?(\d+(?:\.\d+)?)/i.exec(headers.get("prefer") ?? "") ?? []
  return 1000 * Math.min(Number(seconds), WAIT_SECONDS_MAX)
}

/** The id is the only argument, so an invalid argument is an id that is malformed, or of an unknown class. */
function isUnknownRun(cause: unknown): boolean {
  return cause instanceof InvalidArgument || (cause instanceof ActorError && cause.code === "UnknownRun")
}
