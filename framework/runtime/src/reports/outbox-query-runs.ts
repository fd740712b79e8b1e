import { bareTraceOf, formatRunId, type RunState, type RunStep } from "@lockstep/actor"
import {
  hasCancellation,
  isRunOpen,
  type MessagingView,
  type RestartObstacle,
  restartObstacleOf,
  type Run,
  stepsOf,
  successorOf,
} from "@lockstep/replication"
import {
  base64Of,
  type ReportedValue,
  reportedValueOf,
  replayedStackOf,
  type StepDetailsReport,
  stepDetailsReportsOf,
} from "./step-details-report.ts"

/** @internal Selects runs. An absent field selects all. */
export interface RunFilter {
  readonly states?: ReadonlyArray<RunState> | undefined
  readonly type?: string | undefined
  readonly key?: string | undefined
  readonly workflow?: string | undefined
  readonly tokens?: ReadonlyArray<string> | undefined
  /** Asks for the fields that a replay needs too. */
  readonly withHistory?: boolean
}

/** @internal A place in the order of listings, which have the newest run first. */
export type RunCursor = Pick<Run, "startedMs" | "token">

/** @internal The facts about a run that need no decoding of its history. */
export interface RunSummary extends RunCursor {
  readonly id: string
  readonly type: string
  readonly key: string
  readonly workflow: string
  readonly version: number
  readonly state: RunState
  readonly endedMs?: number
  /** The reason why the run is suspended. */
  readonly mismatch?: string
  /** For a run that has ended without a result: the id of the run that has restarted it. */
  readonly restartedAs?: string | undefined
  /** For such a run: the reason why it cannot be restarted. */
  readonly restartObstacle?: RestartObstacle | undefined
  /** The caller's name, and the encoded arguments and history as Base64. Only with `withHistory`. */
  readonly callerName?: string | undefined
  readonly args?: string
  readonly history?: string
  /** The inputs that a suspended run keeps, likewise. Absent if there are none. */
  readonly pending?: string
}

/** @internal Consecutive runs. Replicas with equal outboxes give equal pages. */
export interface RunPage {
  readonly runs: ReadonlyArray<RunSummary>
  readonly isLast: boolean
}

/** @internal One run, with consecutive steps. */
export interface RunReport extends RunSummary {
  /** The traceparent of the call that started the run. Empty if it had none. */
  readonly trace: string
  /** The encoded outcome of a run that has ended, as Base64. */
  readonly outcome?: string
  /** The encoded arguments. Only with `details`, and not for a run that has ended under rules 3. */
  readonly input?: ReportedValue | undefined
  /** True if the run is open, and has been asked to stop. Only with `details`. */
  readonly isCancelRequested?: boolean | undefined
  /** The exception of a failed run's own code, if the present code still throws it. Only with `details`. */
  readonly stack?: string | undefined
  readonly stepCount: number
  readonly steps: ReadonlyArray<RunStep & StepDetailsReport>
}

/** @internal Selects one run's steps with higher numbers than `afterStep`. */
export interface RunQuestion {
  readonly token: string
  readonly afterStep: number
  /** Asks for the input, and for the details of `count` steps up to the number `until`, or up to the last step. */
  readonly details?: { readonly count: number; readonly until?: number | undefined } | undefined
}

const PAGE_RUNS_MAX = 500
const PAGE_BYTES_MAX = 512 * 1024
const PAGE_STEPS_MAX = 500
const INPUT_BYTES_MAX = 64 * 1024

/** @internal Orders runs with the newest first. */
export function compareRuns(a: RunCursor, b: RunCursor): number {
  return b.startedMs - a.startedMs || Number(a.token > b.token) - Number(a.token < b.token)
}

/** Passes once over the partition's runs, and holds at most two pages of them. */
export function runPageOf(
  { outbox }: MessagingView,
  { filter, after }: { readonly filter: RunFilter; readonly after?: RunCursor | undefined },
): RunPage {
  let found: Array<Run> = []
  let last: Run | undefined
  for (const run of filter.tokens?.flatMap((token) => outbox.runs.get(token) ?? []) ??
    outbox.runs.unordered()) {
    if (!isSelected(run, filter) || (after && compareRuns(run, after) <= 0)) continue
    if (last !== undefined && compareRuns(run, last) > 0) continue
    if (found.push(run) <= 2 * PAGE_RUNS_MAX) continue
    found = found.toSorted(compareRuns).slice(0, PAGE_RUNS_MAX + 1)
    last = found.at(-1)
  }
  const runs: Array<RunSummary> = []
  let bytes = 0
  for (const run of found.toSorted(compareRuns)) {
    if (runs.length >= PAGE_RUNS_MAX || bytes >= PAGE_BYTES_MAX) return { runs, isLast: false }
    const summary = summaryOf(run, outbox)
    const { callerName, args, history, pending } = run
    if (filter.withHistory === true) {
      runs.push({
        ...summary,
        callerName,
        args: base64Of(bytesOf(args)),
        history: base64Of(bytesOf(history)),
        ...(pending !== "" && outbox.rescuesRuns && { pending: base64Of(bytesOf(pending)) }),
      })
      bytes += args.length + history.length + pending.length
    } else runs.push(summary)
    bytes += summary.id.length + run.key.length + (summary.mismatch?.length ?? 0)
  }
  return { runs, isLast: true }
}

/** Returns null for an unknown run. */
export function runReportOf(
  { outbox }: MessagingView,
  { token, afterStep, details }: RunQuestion,
): RunReport | null {
  const run = outbox.runs.get(token)
  if (run === undefined) return null
  const all = stepsOf(run)
  const page = all.slice(afterStep, afterStep + PAGE_STEPS_MAX)
  const until = Math.min(details?.until ?? Infinity, all.length)
  const isDetailed = ({ number }: RunStep): boolean =>
    until - (details?.count ?? 0) < number && number <= until
  const code = { group: outbox.address.group, definitions: outbox.definitions }
  const detailsOf = page.some(isDetailed) ? stepDetailsReportsOf(run, code) : undefined
  const steps: Array<RunReport["steps"][number]> = []
  let bytes = 0
  for (const step of page) {
    if (bytes >= PAGE_BYTES_MAX) break
    const more = isDetailed(step) ? detailsOf?.(step.number) : undefined
    steps.push({ ...step, ...more })
    bytes += JSON.stringify(more ?? "").length
  }
  const hasInput = details !== undefined && run.args !== ""
  return {
    ...summaryOf(run, outbox),
    trace: bareTraceOf(run.trace),
    ...(!isRunOpen(run) && { outcome: base64Of(bytesOf(run.detail)) }),
    ...(hasInput && { input: reportedValueOf(bytesOf(run.args), INPUT_BYTES_MAX) }),
    ...(details && isRunOpen(run) && hasCancellation(run) && { isCancelRequested: true }),
    ...(hasInput && run.state === "failed" && { stack: replayedStackOf(run, code) }),
    stepCount: all.length,
    steps,
  }
}

function bytesOf(latin1: string): Buffer {
  return Buffer.from(latin1, "latin1")
}

function isSelected(run: Run, { states, type, key, workflow }: RunFilter): boolean {
  return (
    (states?.includes(run.state) ?? true) &&
    (type ?? run.type) === run.type &&
    (key ?? run.key) === run.key &&
    (workflow ?? run.member) === run.member
  )
}

function summaryOf(run: Run, outbox: MessagingView["outbox"]): RunSummary {
  const { group } = outbox.address
  const restartObstacle =
    isRunOpen(run) || run.state === "completed" ? undefined : restartObstacleOf(run, outbox)
  const { token, type, key, member: workflow, version, state, startedMs } = run
  return {
    id: formatRunId({ group, type, key, token }),
    token,
    type,
    key,
    workflow,
    version,
    state,
    startedMs,
    ...(!isRunOpen(run) && { endedMs: run.dueMs ?? 0 }),
    ...(state === "suspended" && { mismatch: Buffer.from(run.detail, "latin1").toString() }),
    ...(restartObstacle !== undefined && { restartObstacle }),
    ...(restartObstacle === "restarted" && {
      restartedAs: formatRunId({ group, type, key, token: successorOf(token) }),
    }),
  }
}
