import { randomInt } from "node:crypto"
import { type EventOptions, type EventSubscription, InvalidArgument, type ReceivedEvent } from "lockstep"
import { type DynamicClient, stringifyJson, toJson } from "lockstep/dynamic"
import type { Exchange } from "./exchange.ts"
import type { TargetOf } from "./options.ts"
import { checkMethod, type Problem, problemOf, Refusal } from "./problem.ts"
import { queryOf } from "./query.ts"
import { reserveStream } from "./stream-slot.ts"

const HEADERS = {
  "content-type": "text/event-stream",
  "cache-control": "no-store, no-transform",
  // nginx would otherwise hold back the events until its buffer is full.
  "x-accel-buffering": "no",
}

/** Answers `/events/{class}` with server-sent events. */
export async function answerEvents(
  exchange: Exchange,
  client: DynamicClient,
  target: TargetOf<"events">,
): Promise<Response> {
  const { request, caller, limits, isPublic } = exchange
  const { name: type, messaging } = await client.classOf(target.class)
  if (!messaging) throw new Refusal("NotFound", `${type} has no events, because it lacks messaging: true.`)
  exchange.target = type
  checkMethod(request, "GET")
  // A browser reconnects to the URL that it first opened, so `Last-Event-ID` overrides `after`.
  const after = request.headers.get("last-event-id") || queryOf(request.url).get("after") || undefined
  const ending = reserveStream(exchange)
  try {
    const subscription = await subscribe(client, type, { key: target.key, after, signal: ending.signal })
    const options = {
      start: await subscription.started,
      ending,
      heartbeatMs: limits.heartbeatMs,
      streamMsMax: isPublic ? limits.reauthorizeMs : undefined,
    }
    if (request.method === "HEAD") ending.abort()
    return new Response(streamOf(subscription, options), { headers: HEADERS })
  } catch (cause) {
    ending.abort()
    caller.checkOpen()
    throw cause
  }
}

/**
 * An `EventSource` stops for good at any status but 200. So it gets a temporary problem as a stream that ends at once.
 * Returns undefined for other problems and other clients.
 */
export function retryResponse({ headers }: Request, problem: Problem): Response | undefined {
  const isTemporary = problem.status === 429 || problem.status >= 500
  if (!isTemporary || headers.get("accept") !== "text/event-stream") return undefined
  // The delay varies, so that browsers do not all return at once. An event without an id may reset their last id.
  const fields = `retry: ${randomInt(1000, 3000)}\nid: ${headers.get("last-event-id") ?? ""}\n`
  return new Response(fields + formatProblem(problem), { headers: HEADERS })
}

async function subscribe(
  client: DynamicClient,
  type: string,
  options: EventOptions,
): Promise<EventSubscription> {
  try {
    const subscription = await client.events(type, options)
    await subscription.started
    return subscription
  } catch (cause) {
    if (options.after === undefined || !(cause instanceof InvalidArgument)) throw cause
    throw new Refusal("UnknownCursor", `${type}: ${cause.detail}.`)
  }
}

interface StreamOptions {
  /** The cursor of the place where the subscription begins. */
  readonly start: string
  readonly ending: AbortController
  readonly heartbeatMs: number
  readonly streamMsMax: number | undefined
}

const TIMER_MS_MAX = 2 ** 31 - 1

/** Reads the next event only when the consumer has taken the last, so a slow consumer costs no memory. */
function streamOf(subscription: EventSubscription, options: StreamOptions): ReadableStream<Uint8Array> {
  const { start, ending, heartbeatMs, streamMsMax } = options
  const events = subscription[Symbol.asyncIterator]()
  let isCancelled = false
  return new ReadableStream({
    start(controller) {
      // The id lets a consumer resume without a gap even if it has received no event yet.
      controller.enqueue(Buffer.from(`retry: 1000\nevent: started\nid: ${start}\ndata: {}\n\n`))
      const write = (text: string): void => {
        if ((controller.desiredSize ?? 0) > 0) controller.enqueue(Buffer.from(text))
      }
      const beat = (): void => {
        write(": heartbeat\n\n")
        subscription.advance((cursor) => write(`id: ${cursor}\n\n`))
      }
      const heartbeat = setInterval(beat, Math.min(heartbeatMs, TIMER_MS_MAX)).unref()
      const expiry = streamMsMax && setTimeout(() => ending.abort(), Math.min(streamMsMax, TIMER_MS_MAX))
      const end = (): void => {
        clearInterval(heartbeat)
        clearTimeout(expiry)
        if (!isCancelled) controller.close()
      }
      if (ending.signal.aborted) end()
      else ending.signal.addEventListener("abort", end)
    },
    async pull(controller) {
      let text: string | undefined
      try {
        const next = await events.next()
        text = next.done === true ? undefined : formatEvent(next.value)
      } catch (error) {
        if (!ending.signal.aborted) controller.enqueue(Buffer.from(formatProblem(problemOf(error, "no"))))
      }
      if (text === undefined) ending.abort()
      else if (!ending.signal.aborted) controller.enqueue(Buffer.from(text))
    },
    cancel() {
      isCancelled = true
      ending.abort()
    },
  })
}

function formatProblem(problem: Problem): string {
  return `event: problem\ndata: ${stringifyJson(problem)}\n\n`
}

/** Leaves out the baggage, which could reach a browser. */
function formatEvent({ key, event, cursor, traceparent, tracestate }: ReceivedEvent): string {
  return `id: ${cursor}\ndata: ${stringifyJson({ key, event: toJson(event), traceparent, tracestate })}\n\n`
}
