import type { GroupOverview } from "./observer.ts"
import { summaryFiguresOf, type StatusTable, statusTablesOf, cellTextOf } from "./tables.ts"

/**
 * Formats the overview for a terminal. Strips control characters, because some of the text comes from
 * replicas and callers.
 */
export function formatOverview(overview: GroupOverview): string {
  return [
    `${overview.group}: ${overview.health}`,
    ...overview.problems.map((problem) => `  ${problem}`),
    summaryFiguresOf(overview)
      .map(([name, value]) => `${name}: ${value}`)
      .join("   "),
    ...statusTablesOf(overview).flatMap((table) => [""].concat(formatTable(table))),
  ]
    .map((line) => line.replaceAll(/\p{Cc}/gu, " "))
    .join("\n")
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
