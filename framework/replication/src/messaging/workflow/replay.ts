import {
  type ActorDefinition,
  determinismGuard,
  type ExecutionOutput,
  formatRunId,
  type RecordedStep,
  WorkflowExecution,
  type WorkflowRules,
} from "@lockstep/actor"
import {
  argumentsDigestOf,
  type BeginEvent,
  eventsOf,
  type HistoryEvent,
  rulesOfHistory,
  START_STEP,
} from "./history.ts"
import type { Run } from "../../outbox/runs.ts"

// Replicas store the texts in this file in runs. Change these texts only with `SEMANTICS_VERSION`.

/** A run's generator at the end of its history. */
export interface LiveRun {
  readonly execution: WorkflowExecution
  /** The due times of sleeps and of timeouts, by step. May hold steps that have ended. */
  readonly deadlines: Map<number, number>
}

/** The fields of a run that a replay reads. */
type RecordedRun = Pick<
  Run,
  "type" | "key" | "token" | "member" | "version" | "callerName" | "startedMs" | "args" | "history"
>

/** The code that runs belong to. */
export interface WorkflowCode {
  readonly group: string
  readonly definitions: ReadonlyMap<string, ActorDefinition>
}

/** Returns a run's generator before its start, or the reason why this build has none. */
export function createLiveRun(
  run: RecordedRun,
  { group, definitions }: WorkflowCode,
  rules: WorkflowRules,
): LiveRun | string {
  const { type, key, token, version, callerName } = run
  const definition = definitions.get(type)
  const member = definition?.members.get(run.member)
  if (definition === undefined || member?.workflow === undefined)
    return `the code has no workflow ${type}/${run.member}`
  const [id, args] = [formatRunId({ group, type, key, token }), Buffer.from(run.args, "latin1")]
  const execution = new WorkflowExecution(definition, member, { id, key, version, callerName, args, rules })
  return { execution, deadlines: new Map() }
}

/**
 * Rebuilds an open run's generator from its history. Returns a description of the first step at which the code
 * decides otherwise than the history says. Changes nothing, and logs nothing.
 */
export function replayRun(run: RecordedRun, code: WorkflowCode): LiveRun | string {
  const events = eventsOf(run.history)
  const live = createLiveRun(run, code, rulesOfHistory(events))
  if (typeof live === "string") return live
  let mismatch: string | undefined
  determinismGuard.withoutConsole(() => {
    mismatch = determinismGuard.silently(() => follow(live, run.startedMs, events))
  })
  return mismatch ?? live
}

type Decision = ExecutionOutput & { readonly _tag: "Begin" | "Abort" }

function follow(
  { execution, deadlines }: LiveRun,
  startedMs: number,
  events: ReadonlyArray<HistoryEvent>,
): string | undefined {
  let decisions = decisionsOf(execution.start(startedMs))
  let count = 0
  for (const event of events) {
    if (event._tag === "End" && event.step === START_STEP) continue
    const decision = decisions.pop()
    if (event._tag === "End" || event._tag === "Cancel") {
      if (decision !== undefined) return describeMismatch(count + 1, undefined, decision)
      const { atMs } = event
      decisions = decisionsOf(
        event._tag === "End" ? execution.end(event.step, event.outcome, atMs) : execution.cancel(atMs),
      )
      continue
    }
    if (!isSameDecision(event, decision)) return describeMismatch(count + 1, event, decision)
    if (event._tag === "Begin") count++
    if (event._tag === "Begin" && event.dueMs !== undefined) deadlines.set(count, event.dueMs)
  }
  const extra = decisions.pop()
  return extra && describeMismatch(count + 1, undefined, extra)
}

/** Returns the decisions in reverse, so that the next one is last. */
function decisionsOf(outputs: ReadonlyArray<ExecutionOutput>): Array<Decision> {
  return outputs.filter((output) => output._tag === "Begin" || output._tag === "Abort").toReversed()
}

function isSameDecision(event: HistoryEvent, decision: Decision | undefined): boolean {
  if (event._tag === "Abort") return decision?._tag === "Abort" && decision.step.number === event.step
  if (event._tag !== "Begin" || decision?._tag !== "Begin") return false
  const { step, isUndo } = decision
  return isSameTarget(event, step) && event.isUndo === isUndo && event.digest === argumentsDigestOf(step)
}

function isSameTarget(event: BeginEvent, step: RecordedStep): boolean {
  return event.kind === step.spec.kind && event.target === step.target
}

function describeMismatch(
  number: number,
  event: HistoryEvent | undefined,
  decision: Decision | undefined,
): string {
  const recorded =
    event?._tag === "Begin"
      ? `has ${subjectOf(event.kind, event.target, event.isUndo)}`
      : event?._tag === "Abort"
        ? `cancels step ${event.step}`
        : "waits"
  if (decision === undefined)
    return `step ${number}: the history ${recorded}, but the code begins nothing there`
  if (decision._tag === "Abort")
    return `step ${number}: the history ${recorded}, but the code cancels step ${decision.step.number}`
  const { step, isUndo } = decision
  if (event?._tag === "Begin" && isSameTarget(event, step) && event.isUndo === isUndo)
    return `step ${number}: the history ${recorded}, but the code passes other arguments`
  return `step ${number}: the history ${recorded}, but the code begins ${subjectOf(step.spec.kind, step.target, isUndo)}`
}

function subjectOf(kind: string, target: string, isUndo: boolean): string {
  return `${isUndo ? "the compensating" : "the"} ${kind}${target === "" ? "" : ` ${target}`}`
}
