import { RUN_STATES, type RunState } from "@lockstep/actor"
import { findRuns, type GroupOutboxes, type RunAction } from "@lockstep/operator/readers"
import { formatCountOf } from "@lockstep/operator/text"
import type { RunCursor, RunFilter, RunSummary } from "@lockstep/runtime"
import type { ApiClass } from "lockstep/dynamic"
import { actorLink, card, code, emptyState, link, live, orFailure, remark } from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, type Query } from "../links.ts"
import { type Content, markup } from "../markup.ts"
import { filterOf } from "../run-actions.ts"
import { ACTION_NAMES, runTable } from "../run-table.ts"
import type { Sources } from "../sources.ts"

const PAGE_RUNS = 50
const ACTOR_RUNS_MAX = 10

/** The actions that the list of each state offers. */
const ACTIONS: Readonly<Record<RunState, ReadonlyArray<RunAction>>> = {
  running: ["cancel", "terminate"],
  compensating: ["terminate"],
  suspended: ["resume", "cancel", "terminate"],
  completed: [],
  failed: ["restart"],
  cancelled: ["restart"],
  terminated: ["restart"],
}

/** Lists the runs of all groups, newest first. `?state=`, `?class=` and `?key=` select, and `?after=` continues. */
export async function runsView(sources: Sources, query: Query): Promise<View> {
  const { state, ...filter } = filterOf(query)
  const { type, key } = filter
  const linkWith = (more: Query): string => linkTo("/runs", { class: type, key, state, ...more })
  const tabs = [undefined, ...RUN_STATES].map(
    (one) =>
      markup`<a href="${linkWith({ state: one })}" aria-current="${String(one === state)}">${one ?? "all"}</a>`,
  )
  const actions = state === undefined || sources.callerName === undefined ? [] : ACTIONS[state]
  const buttons = actions.map(
    (action) =>
      markup`<a class="button" href="${linkTo("/runs/change", { action, state, class: type, key })}">${ACTION_NAMES[action]} all…</a>`,
  )
  const list = listOf(sources, filter, cursorOf(query["after"]), { linkWith, buttons })
  return {
    section: "Runs",
    title: "Runs",
    lead:
      type === undefined
        ? "The runs of workflows, newest first."
        : ["The runs of ", key === undefined ? code(type) : actorLink({ type, key }), ", newest first."],
    body: [
      markup`<nav class="tabs" aria-label="States">${tabs}</nav>`,
      live("runs", await orFailure("The runs", list)),
    ],
  }
}

/** Returns the card with an actor's latest runs. A class without workflows has none. */
export async function actorRunsCard(sources: Sources, described: ApiClass, key: string): Promise<Content> {
  const { name: type, group, methods } = described
  if (!methods.some(({ workflow }) => workflow !== undefined)) return undefined
  const outboxes = await sources.outboxes(group)
  const runs = await firstRuns(findRuns(outboxes ? [outboxes] : [], { type, key }), ACTOR_RUNS_MAX + 1)
  if (runs.length === 0) return card("Runs", remark("The group keeps no run of this actor."))
  const all = runs.length > ACTOR_RUNS_MAX ? link(linkTo("/runs", { class: type, key }), "All →") : undefined
  return card("Runs", runTable(runs.slice(0, ACTOR_RUNS_MAX), "one actor"), all)
}

async function listOf(
  sources: Sources,
  filter: RunFilter,
  after: RunCursor | undefined,
  { linkWith, buttons }: { readonly linkWith: (more: Query) => string; readonly buttons: Content },
): Promise<Content> {
  const groups = await sources.groups.get()
  const opened: Array<GroupOutboxes> = []
  const open = async (group: string): Promise<undefined> => {
    const outboxes = await sources.outboxes(group)
    if (outboxes !== undefined) opened.push(outboxes)
  }
  const failures = await Promise.all(
    groups.map(({ group }) => orFailure(`The runs of group ${group}`, open(group))),
  )
  const runs = await firstRuns(findRuns(opened, filter, after), PAGE_RUNS + 1)
  if (runs.length === 0) return failures.some(Boolean) ? failures : noRunsOf(filter, after)
  const last = runs.length > PAGE_RUNS ? runs[PAGE_RUNS - 1] : undefined
  const turns = [
    after && markup`<a class="button" href="${linkWith({})}">Newest</a>`,
    last &&
      markup`<a class="button" href="${linkWith({ after: `${last.startedMs}-${last.token}` })}">Older</a>`,
  ]
  const foot =
    (after ?? last) && markup`<nav class="foot" aria-label="Pages"><span class="aside">${turns}</span></nav>`
  const openCount = groups
    .flatMap(({ messaging = [] }) => messaging)
    .reduce((sum, one) => sum + one.openRuns, 0)
  const table = runTable(runs.slice(0, PAGE_RUNS), "many actors")
  return [
    failures,
    card(
      "Runs",
      [table, foot],
      [markup`<span>${formatCountOf(openCount, "open run")} in all</span>`, buttons],
    ),
  ]
}

function noRunsOf({ states }: RunFilter, after: RunCursor | undefined): Content {
  return emptyState("flag", ["No", after && "older", states?.[0], "runs"].filter(Boolean).join(" "), [
    "A call of a ",
    code("@Workflow()"),
    " method starts a run. A run stays here for up to a day after its end.",
  ])
}

function cursorOf(text: string | undefined): RunCursor | undefined {
  const [, startedMs, token] = /^(\d{1,15})-([0-9a-f]{20})$/.exec(text ?? "") ?? []
  return token === undefined ? undefined : { startedMs: Number(startedMs), token }
}

async function firstRuns(
  all: AsyncIterable<RunSummary>,
  countMax: number,
): Promise<ReadonlyArray<RunSummary>> {
  const runs: Array<RunSummary> = []
  for await (const run of all) if (runs.push(run) === countMax) break
  return runs
}
