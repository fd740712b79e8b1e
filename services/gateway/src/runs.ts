import { ActorError, InvalidArgument, type RunHandle, type RunStatus } from "lockstep"
import { type DynamicClient, stringifyJson, toJson } from "lockstep/dynamic"
import { type Exchange, jsonResponse } from "./exchange.ts"
import { checkMethodOpened } from "./exposure.ts"
import type { TargetOf } from "./options.ts"
import { checkMethod, Refusal, unknownRunRefusal } from "./problem.ts"
import { reserveStream } from "./stream-slot.ts"
import { queryOf } from "./query.ts"
import { publicBasePathOf } from "./url.ts"

/** The longest wait. Common proxies end a silent request after a minute. */
export const WAIT_SECONDS_MAX = 50

/** Answers `/runs/{id}` and `/runs/{id}/cancel`. */
export async function answerRun(
  exchange: Exchange,
  client: DynamicClient,
  { id, action, class: type }: TargetOf<"run">,
): Promise<Response> {
  const { request, caller } = exchange
  const isCancel = action === "cancel"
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
    // Only the status names the run's workflow.
    const first = exchange.isPublic ? await run.status() : undefined
    if (first !== undefined)
      await checkMethodOpened(client, { class: type, method: first.workflow }, [caller.name ?? ""])
    if (isCancel) exchange.worstEffect = "unknown"
    const status = await (isCancel ? run.cancel() : statusAfterWait(exchange, run, first))
    return jsonResponse(stringifyJson(toJson(shownStatusOf(exchange, status))))
  } catch (cause) {
    throw isUnknownRun(cause) ? unknownRunRefusal(id) : cause
  } finally {
    caller.endCall()
  }
}

/** Answers the start of a run. The URLs are relative, because a proxy may change the host. */
export async function answerStart(exchange: Exchange, run: RunHandle, session: string): Promise<Response> {
  const [{ request, basePath }, { id }] = [exchange, run]
  const statusUrl = `${publicBasePathOf(request, basePath)}/runs/${encodeURIComponent(id)}`
  // The run has started, so its caller must learn the id even if the wait fails.
  const status =
    waitMsOf(request.headers) > 0 ? await statusAfterWait(exchange, run).catch(() => undefined) : undefined
  const ended = status?.endedMs === undefined ? undefined : shownStatusOf(exchange, status)
  return new Response(stringifyJson(toJson({ id, ...ended, statusUrl, cancelUrl: `${statusUrl}/cancel` })), {
    status: ended === undefined ? 202 : 200,
    headers: {
      "content-type": "application/json",
      "cache-control": "no-store",
      location: statusUrl,
      ...(session !== "" && { "lockstep-session": session }),
    },
  })
}

/**
 * Hides the inside of a run from a request without a token. A step names another actor's key, and the reason of a
 * suspension or a defect may quote an exception or a step's arguments.
 */
function shownStatusOf({ isPublic }: Exchange, status: RunStatus): RunStatus {
  if (!isPublic) return status
  const { waitsFor, mismatch, error } = status
  return {
    ...status,
    waitsFor: Array.from(waitsFor, (step) => ({ ...step, target: "" })),
    ...(mismatch !== undefined && { mismatch: "an operator must resume the run" }),
    ...(error?.isDefect === true && { error: { ...error, data: null } }),
  }
}

/** The wait ends with the run, at its limit, when the HTTP caller leaves, or when the gateway closes. */
async function statusAfterWait(exchange: Exchange, run: RunHandle, known?: RunStatus): Promise<RunStatus> {
  const { request } = exchange
  const [status, waitMs] = [known ?? (await run.status()), waitMsOf(request.headers)]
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
