import { formatCount, formatCountOf } from "@lockstep/operator/text"
import type { RunAction } from "@lockstep/operator/readers"
import { actorLink, badge, card, code, describeFailure, link, notice, quiet, table } from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToRun, type Query } from "../links.ts"
import { type Content, markup } from "../markup.ts"
import { actionOf, type ActionReport, filterOf, MANY_RUNS, runAction } from "../run-actions.ts"
import { ACTION_NAMES, RUN_TONES } from "../run-table.ts"
import type { Sources } from "../sources.ts"

const LISTED_RUNS_MAX = 50

const MEANINGS: Readonly<Record<RunAction, string>> = {
  resume: "Each run tries again from the step at which it stopped.",
  restart: "Each run gets a successor with the same input, which begins at the first step.",
  cancel: "Each run stops, and undoes its steps.",
  terminate: "Each run ends at once, and its steps are not undone.",
}

/** Shows the dry run of an action on the runs that a filter selects. With `?result=`, shows what it has done. */
export async function runActionView(sources: Sources, query: Query): Promise<View> {
  const [action, { state, type, key }] = [actionOf(query), filterOf(query)]
  const filter = { state, class: type, key }
  const outcome = sources.history.get(query["result"], MANY_RUNS)?.outcome
  const back = markup`<a class="button" href="${linkTo("/runs", filter)}">Back to the runs</a>`
  const page = {
    section: "Runs",
    title: `${ACTION_NAMES[action]} ${state ?? ""} runs`,
    trail: [["Runs", "/runs"]],
    lead: [
      type !== undefined && [
        "Only the runs of ",
        key === undefined ? code(type) : actorLink({ type, key }),
        ". ",
      ],
      MEANINGS[action],
    ],
  } as const
  if (outcome?._tag === "Failed") return { ...page, body: notice("bad", describeFailure(outcome.cause)) }
  const done = outcome?.result as ActionReport | undefined // only actions use this address
  const report = done ?? (await runAction(sources, { ...filter, action }, { dryRun: true }))
  const count = report.changes.filter(({ skipped }) => skipped === undefined).length
  const confirm =
    outcome === undefined &&
    count > 0 &&
    markup`<button class="primary">${ACTION_NAMES[action]} ${formatCountOf(count, "run")}</button>`
  // A dry run reads every selected run, which is too much work for each second.
  const form = markup`<form class="foot" method="post" action="${linkTo("/runs/change", { ...filter, action })}" data-still><span class="aside">${back}${confirm}</span></form>`
  const summary = markup`<ul class="waits padded">${report.summary.map((line) => markup`<li>${line}</li>`)}</ul>`
  return { ...page, body: [card(outcome ? "Outcome" : "Dry run", [summary, form]), listOf(report)] }
}

function listOf({ changes }: ActionReport): Content {
  const rows = changes.slice(0, LISTED_RUNS_MAX).map((run) => ({
    cells: [
      link(linkToRun(run.id), run.workflow),
      badge(run.state, RUN_TONES[run.state]),
      actorLink(run),
      run.restartedAs === undefined
        ? quiet(run.skipped ?? run.mismatch ?? "")
        : link(linkToRun(run.restartedAs), "New run →"),
    ],
  }))
  const aside =
    rows.length < changes.length ? `The newest ${rows.length} of ${formatCount(changes.length)}` : undefined
  return (
    rows.length > 0 &&
    card("Selected runs", table("Selected runs", ["Run", "State", "Actor", "Remark"], rows), aside)
  )
}
