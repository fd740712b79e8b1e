import { formatCount } from "@lockstep/operator/text"
import { callTable } from "../call-table.ts"
import { card, emptyState, link, live, notice } from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, type Query } from "../links.ts"
import { markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

const CALLS_MAX = 100
const FILTERS = [
  ["All", undefined],
  ["Returned", "returned"],
  ["Threw", "threw"],
  ["Failed", "failed"],
  ["Refused", "refused"],
] as const

/** Lists the latest calls. `?class=`, `?key=` and `?outcome=` narrow the list. */
export async function callsView(sources: Sources, { class: type, key, outcome }: Query): Promise<View> {
  const { calls, hasTraces, notes } = await sources.activity.fresh()
  const matching = calls.filter(
    (call) =>
      (type ?? call.type) === call.type &&
      (key ?? call.key) === call.key &&
      (outcome ?? call.outcome) === call.outcome,
  )
  const shown = matching.slice(0, CALLS_MAX)
  const tabs = FILTERS.map(
    ([name, value]) =>
      markup`<a href="${linkTo("/calls", { class: type, key, outcome: value })}" aria-current="${String(value === outcome)}">${name}</a>`,
  )
  const empty =
    calls.length === 0
      ? emptyState("arrows", "No calls yet", [
          "Calls appear here as they happen. ",
          link("/classes", "Find an actor"),
        ])
      : emptyState("search", "No recent call matches", link("/calls", "Show all calls"))
  return {
    section: "Calls",
    title: "Calls",
    lead:
      type === undefined
        ? "The latest commands, queries, messages and timers."
        : `The latest calls of ${type}${key === undefined ? "" : `(${JSON.stringify(key)})`}.`,
    body: [
      markup`<nav class="tabs" aria-label="Outcomes">${tabs}</nav>`,
      live("calls", [
        notes.map((note) => notice("plain", note)),
        shown.length === 0
          ? empty
          : card(
              "Recent calls",
              callTable(shown, { hasTraces, of: "all actors" }),
              `latest ${formatCount(shown.length)}`,
            ),
      ]),
    ],
  }
}
