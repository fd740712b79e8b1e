// Generates the table of metrics in docs/reference/telemetry.md from
// framework/runtime/src/telemetry/metrics/metrics.ts. A test checks that the two match.
import { readFileSync, writeFileSync } from "node:fs"
import { METRICS } from "../../framework/runtime/src/telemetry/metrics/metrics.ts"

const page = new URL("../../docs/reference/telemetry.md", import.meta.url)
const quoted = (name) => `\`${name}\``
/** Attributes that are left out of the table, because the page describes them above it. */
const COMMON = new Set(["lockstep.group", "lockstep.partition", "lockstep.replica"])
const row = (cells) => `| ${cells.join(" | ")} |`

const table = [
  row(["metric", "kind, unit", "further attributes", "meaning"]),
  row(["---", "---", "---", "---"]),
  ...Object.values(METRICS).map(({ name, kind, unit, attributes, meaning }) =>
    row([
      quoted(name),
      `${kind}, ${quoted(unit)}`,
      attributes
        .filter((attribute) => !COMMON.has(attribute))
        .map(quoted)
        .join(" "),
      meaning,
    ]),
  ),
]

const lines = readFileSync(page, "utf8").split("\n")
const section = lines.indexOf("## Metrics")
const isRow = (line) => line.startsWith("|")
const first = lines.findIndex((line, i) => i > section && isRow(line))
const end = lines.findIndex((line, i) => i > first && !isRow(line))
if (section === -1 || first === -1 || end === -1)
  throw new Error("docs/reference/telemetry.md has no table of metrics")
writeFileSync(page, [...lines.slice(0, first), ...table, ...lines.slice(end)].join("\n"))
