import { AsyncLocalStorage } from "node:async_hooks"
import {
  context,
  type Context,
  isSpanContextValid,
  ROOT_CONTEXT,
  trace,
  TraceFlags,
} from "@opentelemetry/api"

/** A span from a tracer that does not use the OpenTelemetry API, such as Effect's. */
export interface NonOpenTelemetrySpan {
  readonly traceId: string
  readonly spanId: string
  readonly isSampled: boolean
  readonly isRemote: boolean
}

/**
 * Calls `run` with the given span as the parent of all actor calls that `run` makes. The span comes from a
 * tracer that does not use OpenTelemetry, such as Effect's. The span is also the parent of calls that are
 * sent later because their arguments are validated asynchronously. No OpenTelemetry context manager needs to
 * be registered.
 */
export function withNonOpenTelemetryParentSpan<Result>(
  { traceId, spanId, isSampled, isRemote }: NonOpenTelemetrySpan,
  run: () => Result,
): Result {
  const span = { traceId, spanId, isRemote, traceFlags: isSampled ? TraceFlags.SAMPLED : TraceFlags.NONE }
  isUsed = true
  const active = context.active()
  // If the span is already active, keep the active context, which may carry more information.
  if (!isSpanContextValid(span) || trace.getSpanContext(active)?.spanId === spanId) return run()
  return withTraceContext(trace.setSpanContext(active, span), run)
}

/**
 * Calls `run`, and makes `parent` the trace context of its actor calls. Unlike OpenTelemetry's `context.with`, it
 * needs no SDK. So a server that records no spans can still pass its callers' context on to the replicas.
 *
 * @example
 * ```ts
 * import { ROOT_CONTEXT, type SpanContext, trace } from "@opentelemetry/api"
 * import { type DynamicClient, withTraceContext } from "lockstep/dynamic"
 *
 * function cancel(client: DynamicClient, id: string, caller: SpanContext) {
 *   return withTraceContext(trace.setSpanContext(ROOT_CONTEXT, caller), () => client.run(id).cancel())
 * }
 * ```
 */
export function withTraceContext<Result>(parent: Context, run: () => Result): Result {
  isUsed = true
  return context.with(parent, () => {
    if (context.active() === parent) return run()
    fallbackStorage ??= new AsyncLocalStorage()
    return fallbackStorage.run(parent, run)
  })
}

/** Whether a parent has ever been set by the functions above in this process. */
export function hasSeenNonOpenTelemetrySpan(): boolean {
  return isUsed
}

let isUsed = false

/**
 * Returns the caller's current trace context, including a span set by {@link withNonOpenTelemetryParentSpan}.
 */
export function callerTraceContext(): Context {
  const active = context.active()
  return active === ROOT_CONTEXT ? (fallbackStorage?.getStore() ?? active) : active
}

/**
 * Carries the trace context set by `withTraceContext` across asynchronous calls. Used only if
 * no OpenTelemetry context manager is registered.
 */
let fallbackStorage: AsyncLocalStorage<Context> | undefined
