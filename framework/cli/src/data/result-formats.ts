import type { SQLOutputValue } from "node:sqlite"
import { jsonTextOf } from "./value.ts"

export type Row = ReadonlyArray<SQLOutputValue>

export function* jsonOf(columns: ReadonlyArray<string>, rows: Iterable<Row>): Generator<string> {
  let separator = "[\n"
  for (const row of rows) {
    const values = row.map((cell) =>
      typeof cell === "bigint" && Number.isSafeInteger(Number(cell)) ? Number(cell) : cell,
    )
    yield `${separator}{${columns.map((name, i) => `${JSON.stringify(name)}:${exactTextOf(values[i])}`).join()}}`
    separator = ",\n"
  }
  yield separator === ",\n" ? "\n]\n" : "[]\n"
}

export function* csvOf(columns: ReadonlyArray<string>, rows: Iterable<Row>): Generator<string> {
  yield `${columns.map(csvCellOf).join()}\n`
  for (const row of rows) yield `${row.map(csvTextOf).join()}\n`
}

function csvTextOf(cell: SQLOutputValue): string {
  if (cell === null || typeof cell === "bigint") return String(cell ?? "")
  return isNumeric(cell) ? exactTextOf(cell) : csvCellOf(textOf(cell))
}

function exactTextOf(value: unknown): string {
  return Object.is(value, -0) ? "-0" : jsonTextOf(value)
}

export function isNumeric(cell: SQLOutputValue): boolean {
  return typeof cell === "bigint" || Number.isFinite(cell)
}

export function textOf(cell: NonNullable<SQLOutputValue>): string {
  return typeof cell === "string" || isNumeric(cell) ? String(cell) : jsonTextOf(cell)
}

/** Matches text that a spreadsheet would run as a formula, and such text behind apostrophes. */
const FORMULA = /^'*(\s*[=+@-]|[\t\r])/

/** Matches what other tools write for a missing value. */
export const LIKE_NULL = /^(\\N|NULL|null|None|NaN|nan|NaT|NA|<NA>|#?N\/A)$/

/**
 * Returns text as a CSV cell. A leading apostrophe keeps a spreadsheet from running a formula. Such a cell is quoted, so
 * that an import removes the apostrophe without a warning. Text that looks like null is quoted too.
 */
export function csvCellOf(text: string): string {
  const safe = FORMULA.test(text) ? `'${text}` : text
  return /[",;|\t\r\n]|^\s|\s$|^$/.test(safe) || LIKE_NULL.test(safe) || safe !== text
    ? `"${safe.replaceAll('"', '""')}"`
    : safe
}

/** Removes the apostrophe that {@link csvCellOf} has added. */
export function withoutFormulaMark(cell: string): string {
  return cell.startsWith("'") && FORMULA.test(cell) ? cell.slice(1) : cell
}
