// The data that the console shows about calls. All of it is plain JSON. Times are Unix epoch milliseconds.
import type { ExecutedCall, ThrownError, BusyActor } from "@lockstep/runtime"

/** Supplies recent calls, errors and figures: from the replicas of a deployment, or from `lockstep dev`. */
export interface ActivitySource {
  /** Returns the current activity. A deployment's replicas record calls only while somebody keeps asking. */
  look(): Promise<Activity>
  /** Returns a stored trace. Only `lockstep dev` stores traces, and it discards the oldest. */
  trace(traceId: string): Trace | undefined
  /** Puts the calls that `call` makes into a new trace. Absent unless the source stores traces. */
  traced?<Result>(call: () => Result): { readonly traceId: string; readonly result: Result }
}

export interface Activity {
  /** Newest first, with one row for each call however many replicas executed it. */
  readonly calls: ReadonlyArray<RecentCall>
  /** Unexpected exceptions, newest first. */
  readonly errors: ReadonlyArray<RecentError>
  readonly series: ReadonlyArray<GroupSeries>
  /** Whether {@link ActivitySource.trace} can open the calls' traces. */
  readonly hasTraces: boolean
  /** Sentences for the reader about missing data, such as calls left out under load. */
  readonly notes: ReadonlyArray<string>
}

/** Its `id` is unique within an {@link Activity}, and the same in later ones. */
export interface RecentCall extends ExecutedCall {
  readonly group: string
}

export interface RecentError extends ThrownError {
  readonly group: string
  /** The replicas that have reported the exception. */
  readonly replicas: ReadonlyArray<string>
}

export interface GroupSeries {
  readonly group: string
  /** Oldest first, about one for each second of the last five minutes in which somebody looked. */
  readonly points: ReadonlyArray<SeriesPoint>
  /** The actors with the most calls in the last seconds, busiest first. */
  readonly busiestActors: ReadonlyArray<BusyActor>
}

export interface SeriesPoint {
  /** The end of the interval. */
  readonly timeMs: number
  readonly callsPerSecond: number
  /** Calls that did not return: those that threw, failed or were refused. */
  readonly errorsPerSecond: number
  /** Percentiles of the time that replicas take to execute a call, including its wait in the log. Absent without calls. */
  readonly latencyMs?: { readonly p50: number; readonly p95: number; readonly p99: number } | undefined
}

export interface Trace {
  readonly traceId: string
  /** In the order of a waterfall: each span is followed by its descendants, and siblings are ordered by start. */
  readonly spans: ReadonlyArray<TraceSpan>
  /** The number of spans that were left out because the trace is too long. */
  readonly droppedSpans: number
}

export interface TraceSpan {
  readonly spanId: string
  /** The number of the span's ancestors in {@link Trace.spans}. */
  readonly depth: number
  readonly name: string
  /** The replica's name, or the service name of another program. */
  readonly source: string
  /** Has a fraction. */
  readonly startMs: number
  readonly durationMs: number
  /** The message of the span's status, if the status is an error. */
  readonly error?: string | undefined
  readonly attributes: SpanAttributes
  /** Exceptions (named `exception`, with `exception.stacktrace`) and the lines of `context.log` (named `log`). */
  readonly events: ReadonlyArray<SpanEvent>
}

export interface SpanEvent {
  readonly name: string
  readonly timeMs: number
  readonly attributes: SpanAttributes
}

export type SpanAttributes = Readonly<Record<string, string | number | boolean>>
