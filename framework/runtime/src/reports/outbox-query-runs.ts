import { formatRunId, type RunState, type RunStep } from "@lockstep/actor"
import { isRunOpen, type MessagingView, type Run, stepsOf } from "@lockstep/replication"

/** @internal Selects runs. An absent field selects all. */
export interface RunFilter {
  readonly states?: ReadonlyArray<RunState> | undefined
  readonly type?: string | undefined
  readonly key?: string | undefined
  readonly workflow?: string | undefined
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
  /** The caller's name, and the encoded arguments and history as Base64. Only with `withHistory`. */
  readonly callerName?: string | undefined
  readonly args?: string
  readonly history?: string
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
  readonly stepCount: number
  readonly steps: ReadonlyArray<RunStep>
}

const PAGE_RUNS_MAX = 500
const PAGE_BYTES_MAX = 512 * 1024
const PAGE_STEPS_MAX = 500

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
  for (const run of outbox.runs.unordered()) {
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
    const summary = summaryOf(run, outbox.address.group)
    const { callerName, args, history } = run
    if (filter.withHistory === true) {
      runs.push({ ...summary, callerName, args: base64Of(args), history: base64Of(history) })
      bytes += args.length + history.length
    } else runs.push(summary)
    bytes += summary.id.length + run.key.length + (summary.mismatch?.length ?? 0)
  }
  return { runs, isLast: true }
}

/** Returns null for an unknown run. */
export function runReportOf(
  { outbox }: MessagingView,
  { token, afterStep }: { readonly token: string; readonly afterStep: number },
): RunReport | null {
  const run = outbox.runs.get(token)
  if (run === undefined) return null
  const steps = stepsOf(run)
  return {
    ...summaryOf(run, outbox.address.group),
    trace: run.trace,
    ...(!isRunOpen(run) && { outcome: base64Of(run.detail) }),
    stepCount: steps.length,
    steps: steps.slice(afterStep, afterStep + PAGE_STEPS_MAX),
  }
}

function base64Of(latin1: string): string {
  return Buffer.from(latin1, "latin1").toString("base64")
}

function isSelected(run: Run, { states, type, key, workflow }: RunFilter): boolean {
  return (
    (states?.includes(run.state) ?? true) &&
    (type ?? run.type) === run.type &&
    (key ?? run.key) === run.key &&
    (workflow ?? run.member) === run.member
  )
}

function summaryOf(run: Run, group: string): RunSummary {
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
  }
}
