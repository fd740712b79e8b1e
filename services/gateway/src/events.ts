import { type EventSubscription, InvalidArgument, type ReceivedEvent } from "lockstep"
import { type DynamicClient, toJson } from "lockstep/dynamic"
import type { Exchange } from "./exchange.ts"
import { KEY_LENGTH_MAX } from "./keys.ts"
import { checkMethod, problemOf, Refusal } from "./problem.ts"
import { reserveStream } from "./stream-slot.ts"
import { checkQueryNames, queryOf } from "./query.ts"
import { segmentsOf } from "./url.ts"

const HEADERS = {
  "content-type": "text/event-stream",
  "cache-control": "no-store, no-transform",
  // nginx would otherwise hold back the events until its buffer is full.
  "x-accel-buffering": "no",
}

/** Answers `/events/{class}` with server-sent events. Every failure to start is a problem with its own status. */
export async function answerEvents(exchange: Exchange, client: DynamicClient): Promise<Response> {
  const { request, caller, limits } = exchange
  const { name: type, messaging } = await client.classOf(
    segmentsOf(exchange.path.slice("/events/".length)).join("/"),
  )
  if (!messaging) throw new Refusal("NotFound", `${type} has no events, because it lacks messaging: true.`)
  exchange.target = type
  checkMethod(request, "GET")
  const selection = selectionOf(request)
  const ending = reserveStream(exchange)
  try {
    const subscription = await subscribe(client, type, { ...selection, signal: ending.signal })
    const start = await subscription.started
    return new Response(streamOf(subscription, { start, ending, heartbeatMs: limits.heartbeatMs }), {
      headers: HEADERS,
    })
  } catch (cause) {
    ending.abort()
    caller.checkOpen()
    throw cause
  }
}

interface Selection {
  readonly key: string | undefined
  readonly after: string | undefined
}

/** A browser reconnects to the URL that it first opened, so `Last-Event-ID` overrides `after`. */
function selectionOf({ url, headers }: Request): Selection {
  const query = queryOf(url)
  checkQueryNames(query, ["key", "after"])
  const key = query.get("key")
  if (key !== undefined && (key === "" || key.length > KEY_LENGTH_MAX))
    throw new Refusal("InvalidRequest", `key must have 1 to ${KEY_LENGTH_MAX} characters.`)
  return { key, after: headers.get("last-event-id") || query.get("after") || undefined }
}

async function subscribe(
  client: DynamicClient,
  type: string,
  options: Selection & { readonly signal: AbortSignal },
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
}

/** Reads the next event only when the consumer has taken the last, so a slow consumer costs no memory. */
function streamOf(subscription: EventSubscription, options: StreamOptions): ReadableStream<Uint8Array> {
  const { start, ending, heartbeatMs } = options
  const events = subscription[Symbol.asyncIterator]()
  let isCancelled = false
  return new ReadableStream({
    start(controller) {
      // The id lets a consumer resume without a gap even if it has received no event yet.
      controller.enqueue(Buffer.from(`retry: 1000\nevent: started\nid: ${start}\ndata: {}\n\n`))
      const beat = (): void => {
        if ((controller.desiredSize ?? 0) > 0) controller.enqueue(Buffer.from(": heartbeat\n\n"))
      }
      const heartbeat = setInterval(beat, Math.min(heartbeatMs, 2 ** 31 - 1)).unref()
      const end = (): void => {
        clearInterval(heartbeat)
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
        const problem = `event: problem\ndata: ${JSON.stringify(problemOf(error, "no"))}\n\n`
        if (!ending.signal.aborted) controller.enqueue(Buffer.from(problem))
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

function formatEvent({ key, event, cursor, traceparent }: ReceivedEvent): string {
  return `id: ${cursor}\ndata: ${JSON.stringify({ key, event: toJson(event), traceparent })}\n\n`
}
