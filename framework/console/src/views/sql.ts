import { errorMessageOf, formatCountOf } from "@lockstep/operator/text"
import type { Json } from "lockstep/dynamic"
import { card, notice, quiet, remark, table } from "../components.ts"
import type { View } from "../layout.ts"
import { type Content, markup } from "../markup.ts"
import type { Sources } from "../sources.ts"

const ROWS_MAX = 500
const QUERY_LENGTH_MAX = 16_000

/** Shows the box for a query. Only its form runs one, so that no link can make the replicas take a snapshot. */
export async function sqlView(sources: Sources): Promise<View> {
  const [first] = (await sources.api()).classes
  return viewOf(first === undefined ? "" : `select * from "${first.name}" limit 10`, undefined)
}

/** Runs a query. It ends when the browser leaves the page. */
export async function sqlResultView(sources: Sources, query: string, signal: AbortSignal): Promise<View> {
  try {
    if (query.length > QUERY_LENGTH_MAX)
      throw new Error(`A query may have ${formatCountOf(QUERY_LENGTH_MAX, "character")}.`)
    const { rows, warnings } = await sources.sql(query, { rowsMax: ROWS_MAX + 1, signal })
    const shown = rows.slice(0, ROWS_MAX).map((row) => ({ cells: Object.values(row).map(cellOf) }))
    const content =
      rows[0] === undefined ? remark("No row matches.") : table("Rows", Object.keys(rows[0]), shown)
    const count = `${rows.length > ROWS_MAX ? "The first " : ""}${formatCountOf(shown.length, "row")}`
    return viewOf(query, [warnings.map((text) => notice("warn", text)), card("Result", content, count)])
  } catch (cause) {
    return viewOf(query, notice("bad", errorMessageOf(cause)))
  }
}

function viewOf(query: string, result: Content): View {
  const form = markup`<form class="sql" method="post" action="/sql"><textarea name="query" rows="4" spellcheck="false" aria-label="SQL statement">${query}</textarea><button class="primary">Run</button></form>`
  return {
    section: "SQL",
    title: "SQL",
    lead: "Each query reads a new snapshot, with one table per class and one column per field.",
    body: [card("Query", form, "An empty query lists the tables."), result],
  }
}

function cellOf(value: Json): Content {
  if (value === null) return quiet("NULL")
  return typeof value === "string" ? value : JSON.stringify(value)
}
