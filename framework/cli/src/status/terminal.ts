import type { Overview } from "./observer.ts"
import { figuresOf, type Table, tablesOf, textOf } from "./tables.ts"

/**
 * Formats the overview for a terminal. Strips control characters, because some of the text comes from
 * replicas and callers.
 */
export function inLines(overview: Overview): string {
  return [
    `${overview.group}: ${overview.health}`,
    ...overview.problems.map((problem) => `  ${problem}`),
    figuresOf(overview)
      .map(([name, value]) => `${name}: ${value}`)
      .join("   "),
    ...tablesOf(overview).flatMap((table) => [""].concat(aligned(table))),
  ]
    .map((line) => line.replaceAll(/\p{Cc}/gu, " "))
    .join("\n")
}

function aligned({ columns, rows, empty }: Table): ReadonlyArray<string> {
  if (rows.length === 0) return [empty]
  const lines = [columns.map((name) => name.toUpperCase()), ...rows.map((row) => row.map(textOf))]
  const widths = columns.map((_, i) => Math.max(...lines.map((line) => line[i]?.length ?? 0)))
  return lines.map((line) =>
    line
      .map((text, i) => text.padEnd(widths[i] ?? 0))
      .join("  ")
      .trimEnd(),
  )
}
