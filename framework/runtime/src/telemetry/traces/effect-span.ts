import { ActorError } from "@lockstep/core"
import { type Attributes, context, type Context, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { type AttemptEnding, type EffectRequest, summarizeError } from "../../host/effect-runner.ts"
import { formatError } from "../../host/events.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE, SPANS } from "../names.ts"
import { decodeTraceContext } from "./traceparent.ts"

/** The span of one attempt of an outside effect. */
export interface EffectTrace {
  /** The context in which the span is active. */
  readonly context: Context
  readonly run: <Result>(effect: () => Result) => Result
  readonly end: (ending: AttemptEnding) => void
}

/** Starts an attempt's span in the trace of its run. Returns undefined if the run has no trace. */
export function startEffectSpan(
  { id, attempt, name, origin }: EffectRequest,
  location: Attributes,
): EffectTrace | undefined {
  const parent = decodeTraceContext(origin.trace)
  if (parent === undefined) return undefined
  const attributes = {
    ...location,
    [ATTRIBUTES.workflow]: SPANS.call(origin.type, origin.member),
    [ATTRIBUTES.effectId]: id,
    [ATTRIBUTES.effectAttempt]: attempt,
  }
  const span = trace
    .getTracer(INSTRUMENTATION_SCOPE)
    .startSpan(SPANS.effect(name), { kind: SpanKind.INTERNAL, attributes }, parent)
  const inside = trace.setSpan(parent, span)
  const end = (ending: AttemptEnding): void => {
    if (ending.kind !== "returned") {
      const { error } = ending
      const summary = summarizeError(error)
      span.setAttribute(ATTRIBUTES.errorType, error instanceof ActorError ? error.code : summary.name)
      if (ending.kind === "failed") {
        span.recordException({ ...summary, stack: formatError(error) })
        span.setStatus({ code: SpanStatusCode.ERROR, message: summary.message })
      }
    }
    span.end()
  }
  return { context: inside, run: (effect) => context.with(inside, effect), end }
}
