import { errorMessageOf, formatCountOf } from "@lockstep/operator/text"
import type { Json } from "lockstep/dynamic"
import { card, code, link, notice, quiet, remark, table } from "../components.ts"
import type { View } from "../layout.ts"
import { linkToActor } from "../links.ts"
import { type Content, markup } from "../markup.ts"
import type { Sources, SqlResult } from "../sources.ts"
import { jsonTree } from "../value-tree.ts"

const ROWS_MAX = 500
/** The trees of one column share this many items. */
const COLUMN_NODES_MAX = 10_000
const QUERY_LENGTH_MAX = 16_000
const MEDIA_TYPES = { csv: "text/csv; charset=utf-8", json: "application/json" }

/** Shows the box for a query. Only its form runs one, so that no link can make the replicas take a snapshot. */
export async function sqlView(sources: Sources): Promise<View> {
  const [first] = (await sources.api()).classes
  return viewOf(first === undefined ? "" : `select * from "${first.name}" limit 10`, undefined)
}

interface Download {
  readonly text: string
  readonly headers: Record<string, string>
}

/** Runs a form's query. It ends when the browser leaves the page. */
export async function submitSql(
  sources: Sources,
  form: URLSearchParams,
  signal: AbortSignal,
): Promise<View | Download> {
  const format = form.get("format")
  const query =
    form.get("query")?.replaceAll("\r\n", "\n") ?? Buffer.from(form.get("encoded") ?? "", "base64").toString()
  try {
    if (query.length > QUERY_LENGTH_MAX)
      throw new Error(`A query may have ${formatCountOf(QUERY_LENGTH_MAX, "character")}.`)
    if (format === "csv" || format === "json") {
      const { text } = await sources.sql(query, format, signal)
      const disposition = `attachment; filename="result.${format}"`
      return { text, headers: { "content-type": MEDIA_TYPES[format], "content-disposition": disposition } }
    }
    const { text, warnings } = await sources.sql(query, { rowsMax: ROWS_MAX + 1 }, signal)
    return viewOf(query, [warnings.map((one) => notice("warn", one)), resultOf(query, JSON.parse(text))])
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

function resultOf(query: string, { columns, rows }: SqlResult): Content {
  if (rows.length === 0) return card("Result", remark("No row matches."))
  const nodesMax = Math.ceil(COLUMN_NODES_MAX / rows.length)
  const shown = rows
    .slice(0, ROWS_MAX)
    .map((row) => ({ cells: row.map((cell, i) => cellOf(cell, columns[i]?.keyOf, nodesMax)) }))
  const count = `${rows.length > ROWS_MAX ? "The first " : ""}${formatCountOf(shown.length, "row")}`
  // The query is encoded, because a page shows escapes in place of its invisible characters.
  const download = markup`<form class="aside" method="post" action="/sql" data-download><input type="hidden" name="encoded" value="${Buffer.from(query).toString("base64")}"><button name="format" value="csv">Download CSV</button><button name="format" value="json">Download JSON</button></form>`
  const names = columns.map(({ name }) => name)
  return card("Result", table("Rows", names, shown), [count, download])
}

function cellOf(value: Json, type: string | undefined, nodesMax: number): Content {
  if (value === null) return quiet("NULL")
  if (type === undefined || typeof value !== "string") return jsonTree(value, nodesMax)
  return link(linkToActor({ type, key: value }), code(value))
}
