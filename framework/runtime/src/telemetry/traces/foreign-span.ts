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
export interface ForeignSpan {
  readonly traceId: string
  readonly spanId: string
  readonly isSampled: boolean
  readonly isRemote: boolean
}

/**
 * Runs `run` so that the spans of its actor calls become children of a span from a non-OpenTelemetry tracer,
 * such as Effect's. This includes calls that asynchronous schema validation delays. Works whether or not an
 * OpenTelemetry context manager is registered.
 */
export function withForeignSpan<Result>(
  { traceId, spanId, isSampled, isRemote }: ForeignSpan,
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

/** Whether {@link withForeignSpan} has ever been called in this process. */
export function hasUsedForeignSpan(): boolean {
  return isUsed
}

let isUsed = false

/** Returns the caller's current trace context, including a span set by {@link withForeignSpan}. */
export function callerTraceContext(): Context {
  const active = context.active()
  return active === ROOT_CONTEXT ? (fallbackStorage?.getStore() ?? active) : active
}

/**
 * Holds the trace context set by `withForeignSpan` across asynchronous calls, if no OpenTelemetry context
 * manager is registered.
 */
let fallbackStorage: AsyncLocalStorage<Context> | undefined
