import { parseRunId } from "@lockstep/actor"
import { readRun, type RunDetails } from "@lockstep/operator/readers"
import { formatCount } from "@lockstep/operator/text"
import type { RunStep } from "lockstep"
import { cancellerOf } from "../cancel.ts"
import {
  actorLink,
  badge,
  card,
  code,
  describeFailure,
  facts,
  link,
  live,
  notice,
  quiet,
  remark,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToRun, linkToTrace, type Query } from "../links.ts"
import { type Markup, markup } from "../markup.ts"
import { durationOf, RUN_TONES } from "../run-table.ts"
import { NotFound, type Sources } from "../sources.ts"
import { progressOf, stepNameOf, timelineOf } from "../timeline.ts"
import { valueTree } from "../value-tree.ts"

const PAGE_STEPS = 200
const WAITS_MAX = 20

/** Shows a run: the steps that it waits for or its outcome, and its timeline. `?until=` names the last step shown. */
export async function runView(sources: Sources, query: Query): Promise<View> {
  const { id = "" } = query
  const address = parseRunId(id)
  if (address === undefined) throw new NotFound('This is not the id of a run, which starts with "run_".')
  const outboxes = await sources.outboxes(address.group)
  const run = await readRun(outboxes ? [outboxes] : [], id)
  if (run === undefined)
    throw new NotFound("The group does not know this run. A run is forgotten at most a day after its end.")
  const failed = sources.history.get(query["result"], run)?.outcome
  const figures = facts(
    [
      ["State", badge(run.state, RUN_TONES[run.state])],
      ["Started", time(run.startedMs)],
      [run.endedMs === undefined ? "Open for" : "Duration", durationOf(run)],
      ["Steps", formatCount(run.stepCount)],
    ],
    "figures",
  )
  return {
    section: "Runs",
    title: `${run.type}.${run.workflow}`,
    trail: [["Runs", "/runs"]],
    lead: [actorLink(run), ` · version ${run.version} · `, code(id)],
    group: address.group,
    body: [
      failed?._tag === "Failed" &&
        notice("bad", ["The cancellation failed. ", describeFailure(failed.cause)]),
      live("run", [
        figures,
        run.mismatch !== undefined && mismatchOf(run.mismatch, `${id}${sources.flags}`),
        run.endedMs === undefined ? await waitsOf(sources, run) : outcomeOf(run),
        stepsOf(sources, run, query["until"]),
      ]),
    ],
  }
}

function mismatchOf(mismatch: string, target: string): Markup {
  return card("Mismatch", [
    notice("bad", mismatch),
    facts([
      ["To resume", "Deploy code that matches the steps below. The run keeps its results until then."],
      ["To end it without undoing", code(`lockstep runs terminate ${target}`)],
    ]),
  ])
}

async function waitsOf(sources: Sources, run: RunDetails): Promise<Markup> {
  const open = run.steps.filter(({ endedMs }) => endedMs === undefined)
  const items = open
    .slice(0, WAITS_MAX)
    .map((step) => markup`<li>${quiet(`Step ${step.number}`)} ${stepNameOf(step)} ${progressOf(step)}</li>`)
  const rest =
    open.length > WAITS_MAX && markup`<li>${quiet(`… ${formatCount(open.length - WAITS_MAX)} more`)}</li>`
  // Compensations cannot be interrupted. The button is also left out while the classes are unknown.
  const mayCancel =
    run.state !== "compensating" && (await cancellerOf(sources, run).catch(() => undefined)) !== undefined
  // The form has no input that a live update could disturb, and must disappear when the run ends.
  const form =
    mayCancel &&
    markup`<form class="foot" method="post" action="${linkTo("/cancel", { id: run.id })}"><span>A cancelled run stops, and undoes its steps${run.state === "suspended" && ", once it has resumed"}.</span><input type="hidden" name="workflow" value="${run.workflow}"><button>Cancel run</button></form>`
  const list =
    open.length === 0 ? remark("No step is open.") : markup`<ul class="waits padded">${items}${rest}</ul>`
  return card("Waiting for", [list, form])
}

function outcomeOf({ result, error }: RunDetails): Markup {
  if (error === undefined) return card("Result", markup`<div class="padded">${valueTree(result)}</div>`)
  return card(
    "Error",
    facts([
      ["Code", code(error.code)],
      ["Data", error.data !== undefined && error.data !== null && valueTree(error.data)],
    ]),
  )
}

function stepsOf(
  sources: Sources,
  { id, steps, trace, endedMs }: RunDetails,
  until: string | undefined,
): Markup {
  const end = Math.min(
    /^[1-9]\d*$/.test(until ?? "") ? Number(until) : Number.POSITIVE_INFINITY,
    steps.length,
  )
  const start = Math.max(0, end - PAGE_STEPS)
  const traceId = trace.split("-")[1] ?? ""
  const aside = [
    steps.length > 1 && markup`<span>Long times are drawn shorter</span>`,
    sources.trace(traceId) !== undefined && link(linkToTrace(traceId), "Open trace →"),
  ]
  if (steps.length === 0) return card("Timeline", remark("The run has begun no step."), aside)
  const turn = (name: string, to: number): Markup =>
    markup`<a class="button" href="${linkToRun(id, to < steps.length ? { until: to } : {})}">${name}</a>`
  const foot =
    end - start < steps.length &&
    markup`<nav class="foot" aria-label="Pages"><span>${formatCount(start + 1)}–${formatCount(end)} of ${formatCount(steps.length)}</span><span class="aside">${start > 0 && turn("Earlier", start)}${end < steps.length && turn("Later", end + PAGE_STEPS)}</span></nav>`
  // A terminated run leaves its steps open.
  const close = (step: RunStep): RunStep =>
    endedMs === undefined || step.endedMs !== undefined ? step : { ...step, endedMs, error: "Terminated" }
  const shown = steps.slice(start, end).map(close)
  return card("Timeline", [timelineOf(shown, Date.now()), foot], aside)
}
