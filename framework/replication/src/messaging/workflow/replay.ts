import {
  type ActorDefinition,
  type ActorMethod,
  determinismGuard,
  type ExecutionOutput,
  formatRunId,
  methodUnder,
  rulesOfNewRun,
  type RecordedStep,
  WorkflowExecution,
  type WorkflowRules,
  workflowRulesOf,
} from "@lockstep/actor"
import { digest, ownWork, SEMANTICS_VERSION } from "@lockstep/core"
import {
  type BeginEvent,
  eventsOf,
  failedStepsIn,
  type HistoryEvent,
  noteOf,
  rulesOfHistory,
  secretOfHistory,
  START_STEP,
} from "./history.ts"
import type { Run } from "../../outbox/runs.ts"

// Replicas store the texts in this file in runs. Change these texts only with `SEMANTICS_VERSION`.

/** A run's generator at the end of its history. */
export interface LiveRun {
  readonly execution: WorkflowExecution
  readonly member: ActorMethod
  /** The key of the run's random numbers. */
  readonly secret: string | undefined
  /** The due times of sleeps and of timeouts, by step. May hold steps that have ended. */
  readonly deadlines: Map<number, number>
  /** The labels that the history has given to steps. */
  readonly labels: Set<string>
}

/** The fields of a run that a replay reads. */
type RecordedRun = Pick<
  Run,
  | "type"
  | "key"
  | "token"
  | "member"
  | "version"
  | "callerName"
  | "startedMs"
  | "args"
  | "history"
  | "pending"
>

/** The code that runs belong to. */
export interface WorkflowCode {
  readonly group: string
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  /** Returns the partition's secret. Only a run that starts needs it, because its history then keeps a key of its own. */
  secret?(): string | undefined
}

/** Receives each step that matches the history, and a last one that differs only in its arguments. */
type StepListener = (step: RecordedStep, comparison: { readonly isMatch: boolean }) => void

/**
 * Rebuilds an open run's generator from its history, under the rules of the current entry. Returns the reason if this
 * build has no such generator, such as the first step at which the code decides otherwise than the history says.
 * Changes nothing, and logs nothing. The generator of a run without a history has not started.
 */
export function replayRun(
  run: RecordedRun,
  code: WorkflowCode,
  entryRules = workflowRulesOf(SEMANTICS_VERSION),
  onStep?: StepListener,
): LiveRun | string {
  const events = eventsOf(run.history)
  const rules =
    events.length === 0 ? rulesOfNewRun(entryRules, code.definitions.get(run.type)) : rulesOfHistory(events)
  const secret = events.length === 0 ? secretOfNewRun(run, code) : secretOfHistory(events)
  let result: LiveRun | string = ""
  determinismGuard.withoutConsole(() =>
    determinismGuard.silently(() => {
      const live = createLiveRun(run, code, { rules, entryRules, secret })
      const hasHistory = typeof live !== "string" && events.length > 0
      result =
        (hasHistory
          ? follow(live, live.execution.start(run.startedMs), { run, events, entryRules, onStep })
          : undefined) ?? live
    }),
  )
  return result
}

/** Feeds a generator the history after its first `offset` characters. Returns false if the code decides otherwise. */
export function continueReplay(live: LiveRun, run: RecordedRun, offset: number): boolean {
  const replay = {
    run,
    events: eventsOf(run.history.slice(offset)),
    entryRules: workflowRulesOf(SEMANTICS_VERSION),
    onStep: undefined,
  }
  let isMatch = false
  determinismGuard.withoutConsole(() =>
    determinismGuard.silently(() => {
      isMatch = follow(live, [], replay) === undefined
    }),
  )
  return isMatch
}

/** Returns 128 bits that depend on the token, so that a restored group repeats a run with the values that it had. */
function secretOfNewRun({ token }: RecordedRun, code: WorkflowCode): string | undefined {
  const secret = code.secret?.()
  return secret && digest(`${secret} ${token}`).slice(0, 32)
}

function createLiveRun(
  run: RecordedRun,
  { group, definitions }: WorkflowCode,
  {
    rules,
    entryRules,
    secret,
  }: Readonly<Record<"rules" | "entryRules", WorkflowRules>> & Pick<LiveRun, "secret">,
): LiveRun | string {
  const { type, key, token, version, callerName } = run
  const definition = definitions.get(type)
  const member = definition?.members.get(run.member)
  if (definition === undefined || member?.workflow === undefined)
    return `the code has no workflow ${type}/${run.member}`
  // Older code may match the history so far, and then leave out a step that the run's version has.
  if (entryRules.rescuesRuns && version > member.workflow.version)
    return `the run has version ${version}, but the code has only version ${member.workflow.version} of ${member.target}`
  const [id, args] = [formatRunId({ group, type, key, token }), Buffer.from(run.args, "latin1")]
  const identity = { id, key, version, callerName, args, rules, secret, startedMs: run.startedMs }
  const method = methodUnder(rules, member)
  const execution = new WorkflowExecution(definition, method, identity, entryRules)
  if (execution.argumentsProblem !== undefined)
    return `the run's arguments no longer fit ${member.target}: InvalidArgument: ${execution.argumentsProblem}`
  return { execution, member: method, secret, deadlines: new Map(), labels: new Set() }
}

type Decision = ExecutionOutput & { readonly _tag: "Begin" | "Abort" }

interface Replay {
  readonly run: RecordedRun
  readonly events: ReadonlyArray<HistoryEvent>
  readonly entryRules: WorkflowRules
  readonly onStep: StepListener | undefined
}

function follow(
  { execution, deadlines, labels }: LiveRun,
  first: ReadonlyArray<ExecutionOutput>,
  { run, events, entryRules, onStep }: Replay,
): string | undefined {
  const failed = failedStepsIn(entryRules.rescuesRuns ? run.pending : "")
  let outputs = first
  let decisions = decisionsOf(outputs)
  let count = 0
  let begun: RecordedStep | undefined
  const mismatchOf = (event: HistoryEvent | undefined, decision: Decision | undefined): string => {
    const crash = entryRules.rescuesRuns ? outputs.find((output) => output._tag === "Crashed") : undefined
    return describeMismatch(count + 1, event, decision) + (crash ? `. The code threw ${crash.reason}` : "")
  }
  for (const event of events) {
    const note = noteOf(event)
    if (note?._tag === "Label" && begun !== undefined) labels.add((begun.label = note.label))
    if (event._tag === "End" && event.step === START_STEP) continue
    const decision = decisions.pop()
    if (event._tag === "End" || event._tag === "Cancel") {
      if (decision !== undefined) return mismatchOf(undefined, decision)
      const { atMs } = event
      ownWork.repeats++
      outputs = event._tag === "End" ? execution.end(event.step, event.outcome, atMs) : execution.cancel(atMs)
      decisions = decisionsOf(outputs)
      continue
    }
    if (decision === undefined || !isSameDecision(event, decision)) return mismatchOf(event, decision)
    if (event._tag !== "Begin") continue
    const mayDiffer = event.kind === "call" && failed.has(decision.step.number)
    const isMatch = mayDiffer || execution.hasDigest(decision.step, event.digest)
    onStep?.(decision.step, { isMatch })
    if (!isMatch) return mismatchOf(event, decision)
    count++
    begun = decision.step
    if (event.dueMs !== undefined) deadlines.set(decision.step.number, event.dueMs)
  }
  ownWork.repeats++ // the next input is a step of its own
  const extra = decisions.pop()
  return extra && mismatchOf(undefined, extra)
}

/** Returns the decisions in reverse, so that the next one is last. */
function decisionsOf(outputs: ReadonlyArray<ExecutionOutput>): Array<Decision> {
  return outputs.filter((output) => output._tag === "Begin" || output._tag === "Abort").toReversed()
}

function isSameDecision(event: HistoryEvent, decision: Decision): boolean {
  if (event._tag === "Abort") return decision._tag === "Abort" && decision.step.number === event.step
  if (event._tag !== "Begin" || decision._tag !== "Begin") return false
  const { step, isUndo } = decision
  return isSameTarget(event, step) && event.isUndo === isUndo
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
