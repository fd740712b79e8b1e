import { ActorError } from "@lockstep/core"
import { eventsOf, noteOf } from "./history.ts"
import { replayRun, type WorkflowCode } from "./replay.ts"
import type { Failure } from "../../outbox/outbox-ports.ts"
import type { Run } from "../../outbox/runs.ts"

/** The facts about a step that only operators see. */
export interface StepDetails {
  /** The encoded array of the arguments that the workflow has passed to a call. */
  args?: Uint8Array
  /** Instead of `args`: the arguments that the code passes now, if the call had others. */
  mismatchedArgs?: Uint8Array
  /** The source text of a condition. */
  condition?: string
  /** The encoded result or error. */
  outcome?: Uint8Array
  /** The errors of the attempts that have failed, oldest first. */
  failures?: Array<Failure & { readonly atMs: number }>
}

/**
 * Returns the details of a run's steps, by number. The history holds no arguments and no conditions, so they come from
 * a replay with `code`, up to the first step that it does not match.
 */
export function stepDetailsOf(run: Run, code: WorkflowCode | undefined): ReadonlyMap<number, StepDetails> {
  const all = new Map<number, StepDetails>()
  const detailsOf = (step: number): StepDetails =>
    all.get(step) ?? (all.set(step, {}).get(step) as StepDetails) // just set
  for (const event of eventsOf(run.history + run.pending)) {
    if (event._tag !== "End") continue
    const note = noteOf(event)
    if (note?._tag === "Failed")
      (detailsOf(note.step).failures ??= []).push({ atMs: event.atMs, code: note.code, detail: note.detail })
    else detailsOf(event.step).outcome ??= event.outcome
  }
  if (code !== undefined && run.args !== "")
    replayRun(run, code, undefined, ({ number, spec }, { isMatch }) => {
      if (spec.kind === "until")
        detailsOf(number).condition = Function.prototype.toString.call(spec.condition)
      else if ("member" in spec) detailsOf(number)[isMatch ? "args" : "mismatchedArgs"] = spec.passed
    })
  return all
}

/** Returns the exception of a failed run's own code, if a replay with `code` fails as the run has. */
export function replayedExceptionOf(run: Run, code: WorkflowCode): unknown {
  const live = replayRun(run, code)
  if (typeof live === "string") return undefined
  const { ending, thrown } = live.execution
  if (ending === undefined || thrown instanceof ActorError) return undefined
  return Buffer.from(run.detail, "latin1").equals(ending.outcome) ? thrown : undefined
}
