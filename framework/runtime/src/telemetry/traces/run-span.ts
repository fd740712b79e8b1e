import { ActorError } from "@lockstep/core"
import { type Attributes, context, type Context, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import { type AttemptEnding, summarizeError } from "../../effects/effect-runner.ts"
import { formatError } from "../../reports/host-event.ts"
import { ATTRIBUTES, INSTRUMENTATION_SCOPE } from "../names.ts"

/** A span in the trace of a workflow's run, such as that of an effect's attempt. */
export interface RunSpan {
  /** The context in which the span is active. */
  readonly context: Context
  readonly run: <Result>(effect: () => Result) => Result
  readonly end: (ending: AttemptEnding) => void
}

export function startRunSpan(name: string, attributes: Attributes, parent: Context): RunSpan {
  const span = trace
    .getTracer(INSTRUMENTATION_SCOPE)
    .startSpan(name, { kind: SpanKind.INTERNAL, attributes }, parent)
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
