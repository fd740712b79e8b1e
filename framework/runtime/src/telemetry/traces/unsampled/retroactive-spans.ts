import type { TracedCommand } from "@lockstep/actor"
import { type ClientId, digest, splitOutcomes, unlessMalformed } from "@lockstep/core"
import type { Context, Span } from "@opentelemetry/api"
import { toWallClockMs } from "../clock.ts"
import { registeredTracer } from "../in-commands.ts"
import { ATTRIBUTES } from "../../names.ts"
import {
  decodeRetroactiveTraceRequest,
  encodeRetroactiveTraceReply,
  type RetroactiveTraceRequest,
} from "./notice.ts"
import { RateLimiter } from "../../../timing/rate-limiter.ts"
import { RECENT_EXECUTIONS_MAX, type RecentExecution, RecentExecutions } from "./recent-executions.ts"

/**
 * Maximum number of requests for retroactive tracing that a replica handles per second. The rate is limited
 * because any client can send such requests.
 */
export const TRACE_REQUESTS_PER_SECOND_MAX = 64
/**
 * Maximum number of buffered requests to trace a batch that this replica has not executed yet. On overflow,
 * the oldest request is dropped.
 */
const EARLY_NOTICES_MAX = 64

/** The `process` and `apply` spans of one command on one replica. */
export interface CommandSpans {
  readonly process: Span
  readonly apply: Span
  /** The trace context in which the command runs. Its active span is `apply`. */
  readonly inside: Context
}

/** The details of a command that its spans need. `key` is missing if the command has already finished. */
export type CommandToTrace = Omit<TracedCommand, "key" | "id" | "client"> &
  Partial<Pick<TracedCommand, "key">>

type SendReply = (to: ClientId, bytes: Uint8Array) => void

/**
 * Creates spans for commands that this replica has already executed without tracing them. A client requests
 * these spans when the replicas' votes on the commands disagreed. To serve such requests, the class remembers
 * recently executed batches, but only if an OpenTelemetry tracer is registered.
 */
export class RetroactiveCommandTracer {
  readonly #hostsMethod: (type: string, member: string) => boolean
  readonly #start: (command: CommandToTrace, startTime: number) => CommandSpans | undefined
  readonly #rate = new RateLimiter(TRACE_REQUESTS_PER_SECOND_MAX)
  readonly #earlyNotices = new Map<RetroactiveTraceRequest, SendReply>()
  #recent: RecentExecutions | undefined
  /** Log position of the current or most recent batch. */
  #seq = 0
  #isTracing = false
  #orderedMs = 0
  #startMs = 0

  constructor(
    hostsMethod: (type: string, member: string) => boolean,
    start: (command: CommandToTrace, startTime: number) => CommandSpans | undefined,
  ) {
    this.#hostsMethod = hostsMethod
    this.#start = start
  }

  batchBegins(seq: number, orderedMs: number): void {
    this.#seq = seq
    this.#isTracing = registeredTracer() !== undefined
    if (!this.#isTracing) return
    this.#recent ??= new RecentExecutions()
    this.#orderedMs = orderedMs
    this.#startMs = performance.now()
  }

  batchEnds(outcomes: Uint8Array, count: number): void {
    if (this.#recent === undefined || !this.#isTracing) return
    const [orderedMs, startMs, endMs] = [this.#orderedMs, this.#startMs, performance.now()]
    this.#recent.add(this.#seq, { count, orderedMs, startMs, endMs, outcomes })
    for (const [notice, reply] of this.#earlyNotices) {
      if (notice.seq > this.#seq) continue
      this.#earlyNotices.delete(notice)
      this.#emitSpans(notice, reply)
    }
  }

  handleNotice(bytes: Uint8Array, reply: SendReply): void {
    if (this.#recent === undefined || !this.#rate.take()) return
    const notice = decodeRetroactiveTraceRequest(bytes)
    if (notice === undefined) return
    if (notice.seq <= this.#seq) return this.#emitSpans(notice, reply)
    if (notice.seq > this.#seq + RECENT_EXECUTIONS_MAX) return
    this.#earlyNotices.set(notice, reply)
    for (const oldest of this.#earlyNotices.keys()) {
      if (this.#earlyNotices.size <= EARLY_NOTICES_MAX) break
      this.#earlyNotices.delete(oldest)
    }
  }

  #emitSpans({ client, seq, calls }: RetroactiveTraceRequest, reply: SendReply): void {
    const execution = this.#recent?.find(seq)
    if (execution === undefined) return
    const spans = new Map<number, string>()
    const outcomes = outcomesOf(execution)
    for (const { index, type, member, trace: traceparent } of calls) {
      if (index >= execution.count || execution.told.has(index)) continue
      if (!this.#hostsMethod(type, member)) continue
      const { orderedMs, startMs } = execution
      const started = this.#start(
        { trace: traceparent, type, member, seq, orderedMs },
        toWallClockMs(startMs),
      )
      if (started === undefined || !started.process.isRecording()) continue
      execution.told.add(index)
      spans.set(index, started.process.spanContext().spanId)
      endSpans(started, execution, outcomes[index])
    }
    if (spans.size > 0) reply(client, encodeRetroactiveTraceReply({ seq, spans }))
  }
}

/** Ends a command's spans at its batch's end time. Commands are not timed individually. */
function endSpans(
  { process, apply }: CommandSpans,
  { endMs }: RecentExecution,
  outcome: Uint8Array | undefined,
): void {
  const endTime = toWallClockMs(endMs)
  apply.end(endTime)
  if (outcome !== undefined) process.setAttribute(ATTRIBUTES.outputDigest, digest(outcome))
  process.end(endTime)
}

/**
 * Splits a batch's encoded results into one result per command. Returns an empty array if the results are
 * malformed, or the ring buffer does not hold them.
 */
function outcomesOf({ outcomes, count }: RecentExecution): ReadonlyArray<Uint8Array> {
  // Telemetry must never stop a replica.
  return (outcomes && unlessMalformed(() => splitOutcomes(outcomes, count))) ?? []
}
