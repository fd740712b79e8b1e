import { open } from "node:fs/promises"
import type { DatabaseSync, StatementSync } from "node:sqlite"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import { openSqlite } from "@lockstep/runtime"
import { OutputLost } from "../standard-streams.ts"
import { print, printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { FieldSamples } from "./field-samples.ts"
import { writeAll, writeOutput } from "./output.ts"
import { csvOf, isNumeric, jsonOf, type Row, textOf } from "./result-formats.ts"
import { Snapshot, type SnapshotFlags } from "./snapshot.ts"
import { confineQuery, isConsoleQuery } from "./sql-process.ts"
import { withLossWarnings } from "./table-losses.ts"
import { claim, shortNameOf, writeTables } from "./tables.ts"

interface SqlOptions extends SnapshotFlags {
  readonly query: string | undefined
  readonly json: boolean
  readonly csv: boolean
  readonly limit: number
}

const TABLE_ROWS_MAX = 1000
const CELL_LENGTH_MAX = 200
const LIST_TABLES = `SELECT t.name AS "table", group_concat(c.name, ', ') AS columns
  FROM sqlite_schema t, pragma_table_info(t.name) c WHERE t.type = 'table' GROUP BY t.name`

/** Runs `lockstep sql`. */
export async function runSql(options: SqlOptions): Promise<void> {
  const { json, csv, from } = options
  const query = options.query ?? LIST_TABLES
  if (json && csv) throw new Failure("usage", "--json and --csv are two formats.", "pass only one of them")
  if (!/^(select|with|values|explain)\b/i.test(withoutLeadingComments(query))) throw notOneQuery()
  const isExported = from !== undefined && (await isSqliteFile(from))
  // A database without a name lives in a temporary file that no exit can leave behind.
  using database = isExported ? openSqlite(from, { readOnly: true }) : openSqlite("")
  const samples = isConsoleQuery() ? new FieldSamples() : undefined
  if (!isExported) await load(database, options, samples)
  if (isConsoleQuery()) await confineQuery(database)
  database.exec("PRAGMA query_only = ON")
  try {
    const statement = database.prepare(query)
    if (withoutLeadingComments(query.slice(statement.sourceSQL.length)) !== "") throw notOneQuery()
    const taken = new Set<string>()
    const columns = statement.columns().map(({ name }) => claim(taken, name))
    const rows = rowsOf(statement, options.limit || (json || csv ? Infinity : TABLE_ROWS_MAX))
    if (json || csv) await writeAll(json ? jsonOf(columns, rows) : csvOf(columns, rows))
    else if (samples !== undefined) await writeOutput(JSON.stringify(samples.resultOf(statement, rows)))
    else printTable(columns, rows)
  } catch (cause) {
    if (cause instanceof Failure || cause instanceof OutputLost) throw cause
    const next = "correct the query; an empty one lists the tables and their columns"
    throw new Failure("usage", `the query failed: ${printable(errorMessageOf(cause))}.`, next)
  }
}

function withoutLeadingComments(text: string): string {
  return text.replace(/^(?:[\s;]|--.*|\/\*[^]*?\*\/)*/, "")
}

function notOneQuery(): Failure {
  const next = "to change actors, use lockstep edit or lockstep import"
  return new Failure("usage", "the query must be one SELECT statement, because it reads a copy.", next)
}

async function isSqliteFile(file: string): Promise<boolean> {
  try {
    await using handle = await open(file)
    return (await handle.read(Buffer.alloc(13), 0, 13, 0)).buffer.toString() === "SQLite format"
  } catch {
    return false // the reader of archives says why
  }
}

/** Loads the classes whose names the query contains, or else all. Loads only the entries of the tables that it names. */
async function load(
  database: DatabaseSync,
  options: SqlOptions,
  samples: FieldSamples | undefined,
): Promise<void> {
  await using snapshot = await Snapshot.open(options)
  const text = options.query?.toLowerCase()
  const named = snapshot.classNames.filter((name) => text?.includes(shortNameOf(name).toLowerCase()))
  const classes = named.length === 0 ? undefined : named
  const keys = text === undefined ? new Set<string>() : undefined
  const actors = snapshot.read({ classes, keys })
  const chunks =
    options.csv || options.json || isConsoleQuery()
      ? withLossWarnings(actors, snapshot, { query: text, isJson: options.json })
      : actors
  await writeTables(database, snapshot, samples?.observe(chunks) ?? chunks, classes, text)
}

function* rowsOf(statement: StatementSync, limit: number): Generator<Row> {
  statement.setReadBigInts(true)
  statement.setReturnArrays(true)
  let count = 0
  for (const row of statement.iterate()) {
    if (count++ === limit)
      return printStderr(`Only the first ${formatCountOf(limit, "row")}. For more, pass --limit.`)
    yield Object.values(row)
  }
}

/** Columns of numbers are aligned to the right. */
function printTable(columns: ReadonlyArray<string>, rows: Iterable<Row>): void {
  const hasText = columns.map(() => false)
  const cellsOf = (row: Row): ReadonlyArray<string> =>
    row.map((cell, i) => {
      hasText[i] ||= cell !== null && !isNumeric(cell)
      const text = textOf(cell ?? "NULL")
      return printable(text.length > CELL_LENGTH_MAX ? `${text.slice(0, CELL_LENGTH_MAX)}…` : text)
    })
  const lines = [columns.map(printable), ...Array.from(rows, cellsOf)]
  const widths = columns.map((_, i) => lines.reduce((most, line) => Math.max(most, line[i]?.length ?? 0), 0))
  for (const line of lines.toSpliced(
    1,
    0,
    widths.map((width) => "─".repeat(width)),
  ))
    print(
      line
        .map((text, i) => text[hasText[i] ? "padEnd" : "padStart"](widths[i] ?? 0))
        .join("  ")
        .trimEnd(),
    )
  printStderr(`(${formatCountOf(lines.length - 1, "row")})`)
}
