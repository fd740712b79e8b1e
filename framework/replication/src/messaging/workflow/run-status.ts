import { decodeSettled, formatRunId, type RunStatus, type RunStep } from "@lockstep/actor"
import { type ActorError, isDefect, isException } from "@lockstep/core"
import { failureOf } from "../../outbox/failure.ts"
import { eventsOf, noteOf, rulesOfHistory } from "./history.ts"
import { isOpen, type Run } from "../../outbox/runs.ts"

// Replicas vote on the result of `runStatusOf`. Change it only with `SEMANTICS_VERSION`.

const WAITING_STEPS_MAX = 100

/** Describes a run to its callers. Needs none of the workflow's code. */
export function runStatusOf(run: Run, group: string): RunStatus {
  const { member: workflow, version, state, startedMs } = run
  const steps = stepsOf(run)
  const status = {
    id: formatRunId({ ...run, group }),
    workflow,
    version,
    state,
    startedMs,
    stepCount: steps.length,
  }
  const detail = Buffer.from(run.detail, "latin1")
  if (isOpen(run)) {
    const waitsFor = steps.filter(({ endedMs }) => endedMs === undefined).slice(0, WAITING_STEPS_MAX)
    return { ...status, waitsFor, ...(state === "suspended" && { mismatch: detail.toString() }) }
  }
  const ending = decodeSettled(detail)
  const outcome = "error" in ending ? { error: errorOf(run, ending.error) } : { result: ending.value }
  return { ...status, endedMs: run.dueMs ?? 0, waitsFor: [], ...outcome }
}

/** A flag is absent if it is false and the code suggests the same, or if the run's rules do not record it. */
function errorOf(run: Run, error: ActorError): NonNullable<RunStatus["error"]> {
  const { code, data } = error
  const rules = rulesOfHistory(eventsOf(run.history))
  const mayBeException = error.isException || isException({ code, data })
  return {
    code,
    data,
    ...(rules.separatesErrorCodes && isDefect(code) && { isDefect: error.isDefect }),
    ...(rules.marksErrors && mayBeException && { isException: error.isException }),
  }
}

/** Returns all steps of a run, in the order in which they began. */
export function stepsOf(run: Run): ReadonlyArray<RunStep> {
  const steps: Array<{ -readonly [Field in keyof RunStep]: RunStep[Field] }> = []
  const earlyEnds = new Map<number, number>()
  let nowMs = run.startedMs
  const end = (number: number, error: string | undefined): void => {
    const step = steps[number - 1]
    if (step !== undefined)
      Object.assign(
        step,
        { endedMs: earlyEnds.get(number) ?? nowMs },
        error === undefined ? undefined : { error },
      )
  }
  for (const event of eventsOf(run.history + run.pending)) {
    if ("atMs" in event) nowMs = event.atMs
    const note = noteOf(event)
    if (note?._tag === "Ended") earlyEnds.set(note.step, nowMs)
    else if (event._tag === "Begin") {
      const { kind, target, isUndo, dueMs } = event
      steps.push({
        number: steps.length + 1,
        kind,
        target,
        isUndo,
        startedMs: nowMs,
        ...(dueMs !== undefined && { dueMs }),
      })
    } else if (event._tag === "End") end(event.step, failureOf(event.outcome)?.code)
    else if (event._tag === "Abort" && ENDS_AT_ONCE.has(steps[event.step - 1]?.kind))
      end(event.step, "Cancelled")
  }
  for (const { step, attempt, error } of run.effects)
    Object.assign(steps[step - 1] ?? {}, { attempt }, error === "" ? undefined : { error })
  return steps
}

const ENDS_AT_ONCE: ReadonlySet<string | undefined> = new Set(["sleep", "until"])
