import { printable, printableLines } from "@lockstep/core"
import { type StatusTable, cellTextOf } from "@lockstep/operator/readers"
import { type Json, stringifyJson } from "@lockstep/runtime/dynamic"
import { print } from "./subcommand.ts"

export { printable, printableLines }

/** Returns JSON text that is safe to print. The escapes do not change its value. */
export function printableJson(json: Json | object, indent?: number): string {
  return printableLines(stringifyJson(json, indent))
}

/** Prints lines that may contain users' text. Characters that a terminal would obey become escape sequences. */
export function printEscaped(...lines: ReadonlyArray<string>): void {
  for (const line of lines) print(printable(line))
}

export function formatTable({ columns, rows, empty }: Omit<StatusTable, "title">): ReadonlyArray<string> {
  if (rows.length === 0) return [empty]
  const lines = [columns.map((name) => name.toUpperCase()), ...rows.map((row) => row.map(cellTextOf))]
  const widths = columns.map((_, i) => Math.max(...lines.map((line) => line[i]?.length ?? 0)))
  return lines.map((line) =>
    line
      .map((text, i) => text.padEnd(widths[i] ?? 0))
      .join("  ")
      .trimEnd(),
  )
}
