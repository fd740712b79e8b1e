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
  const parent = trace.setSpanContext(active, span)
  return context.with(parent, () => {
    if (context.active() === parent) return run()
    fallbackStorage ??= new AsyncLocalStorage()
    return fallbackStorage.run(parent, run)
  })
}

/** Whether {@link withNonOpenTelemetryParentSpan} has ever been called in this process. */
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
 * Carries the trace context set by `withNonOpenTelemetryParentSpan` across asynchronous calls. Used only if
 * no OpenTelemetry context manager is registered.
 */
let fallbackStorage: AsyncLocalStorage<Context> | undefined
