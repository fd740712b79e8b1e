import {
  type ActorCopy,
  type ActorInspection,
  type InspectedTable,
  parseTableKey,
} from "@lockstep/operator/readers"
import { formatBytes, formatCount, formatCountOf } from "@lockstep/operator/text"
import type { ApiClass } from "lockstep/dynamic"
import { callTable } from "../call-table.ts"
import { copiesOf, differenceTable, unreadNotices } from "../comparison.ts"
import {
  badge,
  card,
  code,
  emptyState,
  formatDuration,
  idOf,
  quiet,
  link,
  live,
  notice,
  orFailure,
  remark,
  table,
  time,
} from "../components.ts"
import type { View } from "../layout.ts"
import { linkTo, linkToActor, linkToClass, type Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import { NotFound, type Sources } from "../sources.ts"
import { fieldsTree, jsonTree } from "../value-tree.ts"
import { callPanel } from "./call-panel.ts"
import { actorRunsCard } from "./runs.ts"

const CALLS_MAX = 10
const ENTRY_NODES_MAX = 300

/** Shows an actor's state, timers, events, runs and calls, and the form that calls it. */
export async function actorView(sources: Sources, query: Query): Promise<View> {
  const { class: type = "", key = "" } = query
  const described = await sources.classOf(type)
  if (key === "") throw new NotFound("The address names no key.")
  const { table: name, after } = query
  const inspection = sources
    .inspector(described.group)
    .then((inspector) =>
      inspector.actor(
        type,
        key,
        name === undefined
          ? undefined
          : { name, after: after === undefined ? undefined : parseTableKey(after) },
      ),
    )
  const [state, runs, activity] = await Promise.all([
    orFailure(
      "The state",
      inspection.then((found) => contentsOf(found, described, query)),
    ),
    orFailure("The runs", actorRunsCard(sources, described, key)),
    sources.activity.peek(),
  ])
  const calls = activity?.calls.filter((call) => call.type === type && call.key === key) ?? []
  const recent =
    calls.length === 0
      ? remark("No recent call has reached this actor.")
      : callTable(calls.slice(0, CALLS_MAX), { hasTraces: activity?.hasTraces === true, of: "one actor" })
  const all = calls.length > CALLS_MAX ? link(linkTo("/calls", { class: type, key }), "All →") : undefined
  return {
    section: "Actors",
    title: `${type}(${JSON.stringify(key)})`,
    heading: code(key),
    trail: [
      ["Actors", "/classes"],
      [type, linkToClass(type)],
    ],
    group: described.group,
    body: [
      markup`<div class="split">${live("state", state)}${callPanel(sources, { described, key, query, activity })}</div>`,
      live("runs", runs),
      live("calls", card("Recent calls", recent, all)),
    ],
  }
}

function contentsOf(
  inspection: ActorInspection,
  { messaging }: ApiClass,
  { replica = "", table: paged = "", after = "" }: Query,
): Content {
  const { verdict, summary, differences } = inspection
  const copies = copiesOf(inspection)
  const copy = copies.find((one) => one.replica === replica) ?? commonCopyOf(copies)
  if (copy === undefined) return card("State", [notice("warn", summary), unreadNotices(inspection.replicas)])
  const tabs = copies.map(
    (one) =>
      markup`<a href="${linkToActor(inspection, { replica: one.replica, table: paged, after })}" aria-current="${String(one === copy)}">${one.replica}</a>`,
  )
  const state = [
    verdict !== "equal" && [
      notice(verdict === "diverged" ? "bad" : "plain", summary),
      markup`<nav class="tabs padded" aria-label="Replicas">${tabs}</nav>`,
    ],
    unreadNotices(inspection.replicas),
    stateOf(copy),
  ]
  const names = copies.map((one) => one.replica).join(", ")
  const agreement =
    verdict === "equal"
      ? badge(`equal on ${names}`, "good")
      : badge(verdict, verdict === "diverged" ? "bad" : "warn")
  return [
    card("State", state, agreement),
    differences.length > 0 && card("Differences", differenceTable(inspection)),
    Object.entries(copy.tables ?? {}).map(([name, shown]) =>
      tableCard(name, shown, {
        isFirst: name !== paged || after === "",
        linkWith: (to) => linkToActor(inspection, { replica, ...to }),
      }),
    ),
    messaging && [timersOf(copy), eventsOf(copy)],
  ]
}

/** Returns the copy that most replicas hold, and among those the most advanced. */
function commonCopyOf(copies: ReadonlyArray<ActorCopy>): ActorCopy | undefined {
  const advancedFirst = copies.toSorted((a, b) => (b.position ?? 0) - (a.position ?? 0))
  const alike = Map.groupBy(advancedFirst, ({ status, fields, tables }) =>
    JSON.stringify([status, fields, tables]),
  )
  return [...alike.values()].toSorted((a, b) => b.length - a.length)[0]?.[0]
}

function stateOf({
  replica,
  status,
  detail,
  fields,
  tables,
  truncated,
  version,
  bytes,
  position,
}: ActorCopy): Content {
  if (status === "absent")
    return emptyState(
      "cube",
      "This actor does not exist",
      "It was never created, or it was deleted. Its next command creates it.",
    )
  const figures = [
    version !== undefined && `Version ${version}`,
    `${formatBytes(bytes)}${tables === undefined ? "" : " without tables"}`,
    position !== undefined && `position ${formatCount(position)}`,
  ]
  return [
    status === "frozen" && notice("bad", "This actor is frozen, and refuses all calls."),
    detail !== undefined && notice("plain", `${replica} ${detail}.`),
    truncated.map((sentence) => notice("plain", sentence)),
    fields &&
      (Object.keys(fields).length === 0
        ? remark(tables === undefined ? "The actor has no fields." : "The actor has only tables.")
        : markup`<div id="fields" class="padded">${fieldsTree(fields)}</div>`),
    markup`<p class="foot">${figures.filter((figure) => figure !== false).join(" · ")}</p>`,
  ]
}

function tableCard(
  name: string,
  { size, entries, hasMore }: InspectedTable,
  {
    isFirst,
    linkWith,
  }: { readonly isFirst: boolean; readonly linkWith: (query: Record<string, string>) => string },
): Markup {
  const title = `Table ${name}`
  const rows = entries.map(([key, value]) => ({
    id: `${title} ${JSON.stringify(key)}`,
    cells: [jsonTree(key), jsonTree(value, ENTRY_NODES_MAX)],
  }))
  const turn = (text: string, to: Record<string, string>): Markup =>
    markup`<a class="button" href="${linkWith(to)}#${idOf(title)}-card">${text}</a>`
  const turns = [
    !isFirst && turn("First", {}),
    hasMore && turn("Next", { table: name, after: JSON.stringify(entries.at(-1)?.[0]) }),
  ]
  const content = [
    rows.length > 0
      ? markup`<div class="entries">${table(title, ["Key", "Value"], rows)}</div>`
      : remark(size === 0 ? "The table is empty." : "No entry follows."),
    (hasMore || !isFirst) &&
      markup`<nav class="foot" aria-label="Pages of ${name}"><span>${formatCount(entries.length)} of ${formatCount(size)}</span><span class="aside">${turns}</span></nav>`,
  ]
  return card(title, content, formatCountOf(size, "entry"))
}

function timersOf({ timers }: ActorCopy): Markup {
  const rows = timers.map(({ name, method, args, dueMs, everyMs }) => ({
    id: `timer ${name}`,
    cells: [
      code(name),
      [time(dueMs), everyMs !== undefined && quiet(`, every ${formatDuration(everyMs)}`)],
      code(method),
      jsonTree(args),
    ],
  }))
  const columns = ["Name", "Due", "Method", "Arguments"]
  return card("Timers", rows.length === 0 ? remark("No timer is pending.") : table("Timers", columns, rows))
}

function eventsOf({ events }: ActorCopy): Markup {
  const rows = events.toReversed().map(({ data, timeMs }) => ({ cells: [time(timeMs), jsonTree(data)] }))
  const columns = ["Time", "Event"]
  return card(
    "Events",
    rows.length === 0 ? remark("The group keeps no event of this actor.") : table("Events", columns, rows),
  )
}
