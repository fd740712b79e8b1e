import { type GroupOverview, statusTablesOf, summaryFiguresOf } from "@lockstep/operator/readers"
import { formatTable } from "../terminal.ts"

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
