import type { SeriesPoint } from "../../activity/activity.ts"
import type { GroupOverview } from "../../status/observer.ts"
import { type StatusTable, statusTablesOf, summaryFiguresOf, type TableCell } from "../../status/tables.ts"
import { renderCharts } from "../chart.ts"
import { badge, card, code, facts, link, live, remark, table } from "../components.ts"
import type { View } from "../layout.ts"
import type { Query } from "../links.ts"
import { type Content, type Markup, markup } from "../markup.ts"
import { selectGroup, type Sources } from "../sources.ts"

/** The views that say more about a table. */
const DETAILS: Readonly<Record<string, Markup>> = {
  Messages: link("/dead-letters", "Dead letters →"),
  Dissents: link("/dissents", "Inspect dissents →"),
}

/** Shows one group's health, charts and tables: the first group, or the one that `?group=` names. */
export async function overviewView(sources: Sources, query: Query): Promise<View> {
  const [groups, activity] = await Promise.all([sources.groups.fresh(), sources.activity.peek()])
  const overview = selectGroup(groups, query["group"])
  const { group, health } = overview
  const points = activity?.series.find((series) => series.group === group)?.points ?? []
  return {
    section: "Overview",
    title: `${group}: ${health}`,
    heading: group,
    lead: "Replica group",
    group,
    body: renderOverview(overview, points),
  }
}

export function renderOverview(overview: GroupOverview, points: ReadonlyArray<SeriesPoint>): Markup {
  const { problems, health, timeMs } = overview
  const items = problems.map((problem) => markup`<li>${problem}</li>`)
  const tone = health === "healthy" ? "warn" : health
  return live("overview", [
    items.length > 0 && markup`<ul id="problems" class="notice ${tone}" aria-label="Problems">${items}</ul>`,
    facts(summaryFiguresOf(overview), "figures"),
    renderCharts(points, timeMs),
    statusTablesOf(overview).map(cardOf),
  ])
}

function cardOf({ title, columns, rows, empty }: StatusTable): Markup {
  const cells = rows.map((row) => ({ cells: row.map(cellOf) }))
  return card(title, rows.length === 0 ? remark(empty) : table(title, columns, cells), DETAILS[title])
}

function cellOf(cell: TableCell): Content {
  if (typeof cell === "string") return cell
  return cell.tone === "code" ? code(cell.text) : badge(cell.text, cell.tone)
}
