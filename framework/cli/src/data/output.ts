import { once } from "node:events"
import { printableLines } from "../terminal.ts"

/** Writes data to stdout at the reader's pace. A terminal gets escapes in place of control characters. */
export async function writeOutput(text: string): Promise<void> {
  const { stdout } = process
  if (!stdout.write(stdout.isTTY ? printableLines(text) : text)) await once(stdout, "drain")
}

/** Matches text that a spreadsheet would run as a formula, and such text behind apostrophes. */
const FORMULA = /^'*(\s*[=+@-]|[\t\r])/

/** Returns text as a CSV cell. An apostrophe marks a formula as text. */
export function csvCellOf(text: string): string {
  const safe = FORMULA.test(text) ? `'${text}` : text
  return /[",;|\t\r\n]|^\s|\s$/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe
}

/** Removes the apostrophe that {@link csvCellOf} has added. */
export function withoutFormulaMark(cell: string): string {
  return cell.startsWith("'") && FORMULA.test(cell) ? cell.slice(1) : cell
}
