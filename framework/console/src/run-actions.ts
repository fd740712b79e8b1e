import { parseRunId, RUN_STATES, type RunState } from "@lockstep/actor"
import {
  actOnRuns,
  describeRunChanges,
  type GroupOutboxes,
  readRun,
  RUN_ACTIONS,
  type RunAction,
  type RunChange,
  selectRuns,
} from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import type { RunFilter, RunSummary } from "@lockstep/runtime"
import type { FormCall } from "./call-history.ts"
import { cancellerOf } from "./cancel.ts"
import { linkTo, linkToRun, type Query } from "./links.ts"
import { NotFound, type Sources } from "./sources.ts"

/** The runs that an action has selected, and the sentences that describe its effect. */
export interface ActionReport {
  readonly changes: ReadonlyArray<RunChange>
  readonly summary: ReadonlyArray<string>
}

/** The history keeps the outcome of an action on many runs under this address. */
export const MANY_RUNS = { type: "", key: "" }

/** Applies the action to the run `?id=`, or to those that the filter selects. Returns the address of the outcome. */
export async function submitRunAction(
  sources: Sources,
  query: Query,
  form: URLSearchParams,
): Promise<string> {
  const [{ id }, action, startMs] = [query, actionOf(query), Date.now()]
  const address = id === undefined ? MANY_RUNS : parseRunId(id)
  if (address === undefined) throw new NotFound("The address names no run. Nothing was changed.")
  const remember = (outcome: FormCall["outcome"]): string =>
    sources.history.add({
      ...address,
      method: action,
      traceId: undefined,
      form,
      startMs,
      endMs: Date.now(),
      outcome,
    })
  const linkWith = (result: string): string =>
    id === undefined ? linkTo("/runs/change", { ...query, result }) : linkToRun(id, { result })
  try {
    const report = await runAction(sources, query, { dryRun: false })
    if (id === undefined) return linkWith(remember({ _tag: "Returned", result: report }))
    const [change] = report.changes
    if (change === undefined || change.skipped !== undefined) throw new Error(report.summary.join(" "))
    return linkToRun(change.restartedAs ?? id)
  } catch (cause) {
    return linkWith(remember({ _tag: "Failed", cause }))
  }
}

/** The console acts with the operator's key, but only on the runs of workflows that its caller may start. */
export async function runAction(
  sources: Sources,
  query: Query,
  { dryRun }: { readonly dryRun: boolean },
): Promise<ActionReport> {
  const action = actionOf(query)
  const { groups, runs } = await selectionOf(sources, query)
  const permitted = new Set<string>()
  for (const [name, [run]] of Map.groupBy(runs, workflowOf))
    if (run !== undefined && (await mayChange(sources, run))) permitted.add(name)
  const own = runs.filter((run) => permitted.has(workflowOf(run)))
  const changes = await actOnRuns(groups, own, { action, dryRun })
  const denied = `Skipped ${formatCountOf(runs.length - own.length, "run")}: the console's caller may not start the workflow. Use lockstep runs ${action}.`
  return {
    changes,
    summary: [
      ...describeRunChanges(changes, { action, dryRun }),
      ...(own.length < runs.length ? [denied] : []),
    ],
  }
}

/** False also while the classes are unknown. */
export async function mayChange(sources: Sources, run: RunSummary): Promise<boolean> {
  return (await cancellerOf(sources, run).catch(() => undefined)) !== undefined
}

export function actionOf(query: Query): RunAction {
  const action = RUN_ACTIONS.find((one) => one === query["action"])
  if (action === undefined)
    throw new NotFound(`There is no such action. Use one of: ${RUN_ACTIONS.join(", ")}.`)
  return action
}

/** Reads `?state=`, `?class=` and `?key=`. */
export function filterOf(query: Query): RunFilter & { readonly state: RunState | undefined } {
  const state = RUN_STATES.find((one) => one === query["state"])
  if (state === undefined && query["state"])
    throw new NotFound(`There is no such state. Use one of: ${RUN_STATES.join(", ")}.`)
  return {
    state,
    states: state && [state],
    type: query["class"] || undefined,
    key: query["key"] || undefined,
  }
}

async function selectionOf(
  sources: Sources,
  query: Query,
): Promise<{ readonly groups: ReadonlyArray<GroupOutboxes>; readonly runs: ReadonlyArray<RunSummary> }> {
  const [{ id }, filter] = [query, filterOf(query)]
  if (id === undefined && filter.state === undefined)
    throw new NotFound("Choose a state on the page of runs first.")
  const all = (await sources.groups.get()).map(({ group }) => group)
  const names = id === undefined ? all : all.filter((name) => name === parseRunId(id)?.group)
  const groups = (await Promise.all(names.map((name) => sources.outboxes(name)))).filter(
    (one) => one !== undefined,
  )
  if (id === undefined) return { groups, runs: await selectRuns(groups, actionOf(query), filter) }
  return { groups, runs: [await readRun(groups, id)].filter((run) => run !== undefined) }
}

function workflowOf({ type, workflow }: RunSummary): string {
  return `${type}/${workflow}`
}
