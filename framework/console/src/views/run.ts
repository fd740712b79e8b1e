import { parseRunId } from "@lockstep/actor"
import {
  type DetailedStep,
  findRunExceptions,
  obstacleOf,
  readRun,
  type RunDetails,
  type RunException,
} from "@lockstep/operator/readers"
import { formatCount } from "@lockstep/operator/text"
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
  stackTrace,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToRun, linkToTrace, type Query } from "../links.ts"
import { type Markup, markup } from "../markup.ts"
import { mayChange } from "../run-actions.ts"
import { ACTION_NAMES, durationOf, RUN_TONES } from "../run-table.ts"
import { NotFound, type Sources } from "../sources.ts"
import { argumentsOf, progressOf, stepNameOf, timelineOf } from "../timeline.ts"
import { valueTree } from "../value-tree.ts"

const PAGE_STEPS = 200
const WAITS_MAX = 20

/** Shows a run: the steps that it waits for or its outcome, and its timeline. `?until=` names the last step shown. */
export async function runView(sources: Sources, query: Query): Promise<View> {
  const { id = "" } = query
  const address = parseRunId(id)
  if (address === undefined) throw new NotFound('This is not the id of a run, which starts with "run_".')
  const until = /^[1-9]\d{0,8}$/.test(query["until"] ?? "") ? Number(query["until"]) : undefined
  const outboxes = await sources.outboxes(address.group)
  const run = await readRun(outboxes ? [outboxes] : [], id, { count: PAGE_STEPS, until })
  if (run === undefined)
    throw new NotFound("The group does not know this run. A run is forgotten at most a day after its end.")
  const attempt = sources.history.get(query["result"], run)
  const isPermitted = await mayChange(sources, run)
  const exceptions = await findRunExceptions(run, () => sources.activity.fresh())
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
      attempt?.outcome._tag === "Failed" &&
        notice("bad", [
          attempt.method === "" ? "The cancellation failed. " : `The run did not ${attempt.method}. `,
          describeFailure(attempt.outcome.cause),
        ]),
      live("run", [
        figures,
        run.mismatch !== undefined && suspensionOf(run, { isPermitted, flags: sources.flags }),
        run.endedMs === undefined ? waitsOf(run, { isPermitted }) : outcomeOf(run, { isPermitted }),
        exceptions.length > 0 && card("Exceptions", exceptions.map(exceptionOf)),
        run.input !== undefined &&
          card("Input", markup`<div class="padded">${argumentsOf(run.input) ?? quiet("No arguments")}</div>`),
        stepsOf(sources, run, until),
      ]),
    ],
  }
}

interface Permission {
  /** Whether the console may change the run. */
  readonly isPermitted: boolean
}

function suspensionOf(
  run: RunDetails,
  { isPermitted, flags }: Permission & { readonly flags: string },
): Markup {
  return card("Suspended", [
    notice("bad", run.mismatch),
    facts([
      [
        "To go on",
        "Deploy corrected code, or fix the cause and resume. The run keeps its results until then.",
      ],
      ["To end it without undoing", code(`lockstep runs terminate ${run.id}${flags}`)],
    ]),
    isPermitted && formOf(run, "resume", "The run tries again from the step at which it stopped."),
  ])
}

function waitsOf(run: RunDetails, { isPermitted }: Permission): Markup {
  const open = run.steps.filter(({ endedMs }) => endedMs === undefined)
  const items = open
    .slice(0, WAITS_MAX)
    .map(
      (step) =>
        markup`<li>${quiet(`Step ${step.number}`)} ${stepNameOf(step)} ${step.condition !== undefined && [code(step.condition), " "]}${progressOf(step)}</li>`,
    )
  const rest =
    open.length > WAITS_MAX && markup`<li>${quiet(`… ${formatCount(open.length - WAITS_MAX)} more`)}</li>`
  const request = run.isCancelRequested === true && markup`<p class="foot">A cancellation was requested.</p>`
  // Compensations cannot be interrupted.
  const mayCancel = run.state !== "compensating" && isPermitted
  // The form has no input that a live update could disturb, and must disappear when the run ends.
  const form =
    mayCancel &&
    markup`<form class="foot" method="post" action="${linkTo("/cancel", { id: run.id })}"><span>A cancelled run stops, and undoes its steps${run.state === "suspended" && ", as soon as the code matches its history"}.</span><input type="hidden" name="workflow" value="${run.workflow}"><button>Cancel run</button></form>`
  const list =
    open.length === 0 ? remark("No step is open.") : markup`<ul class="waits padded">${items}${rest}</ul>`
  return card("Waiting for", [list, request, form])
}

function outcomeOf(run: RunDetails, { isPermitted }: Permission): Markup {
  const { result, error, restartedAs } = run
  if (error === undefined) return card("Result", markup`<div class="padded">${valueTree(result)}</div>`)
  return card("Error", [
    facts([
      ["Code", code(error.code)],
      ["Data", error.data !== undefined && error.data !== null && valueTree(error.data)],
      ["Restarted as", restartedAs !== undefined && link(linkToRun(restartedAs), code(restartedAs))],
    ]),
    isPermitted &&
      obstacleOf("restart", run) === undefined &&
      formOf(run, "restart", "A new run with the same input begins at the first step."),
  ])
}

function exceptionOf({ place, stack }: RunException, index: number): Markup {
  return markup`<details class="entry"${index === 0 && " open"}><summary><strong>${stack.split("\n", 1)[0]?.slice(0, 200)}</strong> ${quiet(place)}</summary><div class="padded">${stackTrace(stack)}</div></details>`
}

function formOf({ id }: RunDetails, action: "resume" | "restart", meaning: string): Markup {
  return markup`<form class="foot" method="post" action="${linkTo("/runs/change", { action, id })}"><span>${meaning}</span><button>${ACTION_NAMES[action]} run</button></form>`
}

function stepsOf(
  sources: Sources,
  { id, steps, trace, endedMs }: RunDetails,
  until = Number.POSITIVE_INFINITY,
): Markup {
  const end = Math.min(until, steps.length)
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
  const close = (step: DetailedStep): DetailedStep =>
    endedMs === undefined || step.endedMs !== undefined ? step : { ...step, endedMs, error: "Terminated" }
  const shown = steps.slice(start, end).map(close)
  return card("Timeline", [timelineOf(shown, Date.now()), foot], aside)
}
