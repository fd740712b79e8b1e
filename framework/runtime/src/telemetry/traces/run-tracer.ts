import {
  bareTraceOf,
  isSampled,
  type RunProgress,
  runTraceOf,
  type TracedRun,
  type TracedStep,
} from "@lockstep/actor"
import type { Attributes } from "@opentelemetry/api"
import { ATTRIBUTES, SPANS } from "../names.ts"
import { toWallClockMs } from "./clock.ts"
import { registeredTracer } from "./in-commands.ts"
import { RecentMap } from "./recent-map.ts"
import type { DerivedSpan } from "./derived-span.ts"
import { parseTraceparent } from "./traceparent.ts"

interface RunTracerOptions {
  readonly attributes: Attributes
  readonly traceKeys: boolean
  readonly share: (span: DerivedSpan) => void
}

/** Makes the span of a run, or of a step, when it ends. No span is open meanwhile, so a restart loses none. */
export class RunTracer {
  readonly #options: RunTracerOptions
  /** Times on this replica's clock. The log has a single time for all steps of one entry. */
  readonly #starts = new RecentMap<number>(4096)

  constructor(options: RunTracerOptions) {
    this.#options = options
  }

  progressed(run: TracedRun, progress: RunProgress): void {
    if (registeredTracer() === undefined) return
    switch (progress._tag) {
      case "Began":
        return this.#starts.set(`${run.token} ${progress.step}`, toWallClockMs(performance.now()))
      case "StepEnded":
        return this.#endStep(run, progress.step, progress.cause)
      case "Ended": {
        const { id, state, error } = progress
        return this.#end(
          run,
          { number: 0, startedMs: run.startedMs, error },
          {
            name: SPANS.workflow(run.type, run.member),
            parent: run.trace,
            attributes: {
              [ATTRIBUTES.runState]: state,
              ...(this.#options.traceKeys && { [ATTRIBUTES.runId]: id }),
            },
            failure:
              error === undefined || state === "cancelled" ? undefined : `The run has ended with ${error}`,
          },
        )
      }
    }
  }

  #endStep(run: TracedRun, step: TracedStep, cause = ""): void {
    const { number, kind, target, isUndo, error } = step
    // A call's target has the actor's key, which may be personal data.
    const subject = kind === "effect" ? target : target.replace(/\(".*"\)\./s, "/") || kind
    const command = isSampled(cause) ? parseTraceparent(bareTraceOf(cause)) : undefined
    this.#end(run, step, {
      links: command === undefined ? [] : [{ context: command }],
      name: SPANS.step(isUndo ? "undo" : "step", subject),
      parent: runTraceOf(run),
      attributes: { [ATTRIBUTES.stepNumber]: number, [ATTRIBUTES.stepKind]: kind },
      failure: error === undefined || error === "Cancelled" ? undefined : `The step has ended with ${error}`,
    })
  }

  #end(
    run: TracedRun,
    { number, startedMs, error }: Pick<TracedStep, "number" | "startedMs" | "error">,
    span: Omit<DerivedSpan, "trace" | "startMs" | "endMs">,
  ): void {
    const { attributes, traceKeys, share } = this.#options
    share({
      ...span,
      trace: runTraceOf(run, number),
      startMs: this.#starts.get(`${run.token} ${number}`) ?? startedMs,
      endMs: toWallClockMs(performance.now()),
      attributes: {
        ...attributes,
        ...span.attributes,
        [ATTRIBUTES.workflow]: SPANS.call(run.type, run.member),
        ...(traceKeys && { [ATTRIBUTES.actorKey]: run.key }),
        ...(error !== undefined && { [ATTRIBUTES.errorType]: error }),
      },
    })
  }
}
