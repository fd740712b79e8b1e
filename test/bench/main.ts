import { writeFileSync } from "node:fs"
import { cpus, release, totalmem } from "node:os"
import { NatsServerMissing } from "lockstep"
import { commandLine, misuse } from "../command-line.ts"
import { measureActors } from "./actors.ts"
import { measureChangeCost } from "./change-cost.ts"
import { measureCheckpointCost } from "./checkpoint-cost.ts"
import { measureCodedCheckpoints } from "./coded-checkpoints.ts"
import { measureCommands } from "./commands.ts"
import { measureComparison } from "./comparison.ts"
import { measureFaults } from "./faults.ts"
import { measureIdleActors } from "./idle-actors.ts"
import { measureLogLength } from "./log-length.ts"
import { measureMerging } from "./merging.ts"
import { measureModes } from "./modes.ts"
import { measurePartitions } from "./partitions.ts"
import { measurePeers } from "./peers.ts"
import { measureQuorums } from "./quorums.ts"
import { measureRecovery } from "./recovery.ts"
import { drawResults, type Outcome, type Results } from "./results.ts"
import type { Scale } from "./scale.ts"
import { measureSizes } from "./sizes.ts"
import { measureTracing } from "./tracing.ts"
import { measureVariants } from "./variants.ts"
import { bytes, render, type Table } from "./table.ts"

/** One table for each subject, in this order. `merging` also selects `merging/change`. */
const SUBJECTS: Readonly<Record<string, (scale: Scale) => Promise<Table>>> = {
  comparison: measureComparison,
  peers: measurePeers,
  variants: measureVariants,
  commands: measureCommands,
  faults: measureFaults,
  modes: measureModes,
  merging: measureMerging,
  "merging/change": (scale) => measureChangeCost("multiMaster", scale),
  quorums: measureQuorums,
  "quorums/change": (scale) => measureChangeCost("leaderless", scale),
  tracing: measureTracing,
  sizes: measureSizes,
  recovery: measureRecovery,
  actors: measureActors,
  partitions: measurePartitions,
  "log-length": measureLogLength,
  "checkpoint-cost": measureCheckpointCost,
  "idle-actors": measureIdleActors,
  "coded-checkpoints": measureCodedCheckpoints,
}

const USAGE = `
Measures what the framework costs on this machine, and prints one table for each subject. Nothing fails on a slow machine: quote ratios.

  npm run bench -- [--quick] [--json] [--svg FILE] [SUBJECT ...]

  --quick      small sizes: everything runs, and there is nothing to quote
  --json       all figures as numbers
  --svg FILE   a picture of them, too

  Subjects, all of them by default: ${Object.keys(SUBJECTS).join(", ")}

All of them take three quarters of an hour on two cores. docs/operating/performance.md says what each measures.
`

async function run(): Promise<void> {
  const { values, positionals: names } = commandLine(USAGE, {
    allowPositionals: true,
    options: {
      quick: { type: "boolean", default: false },
      json: { type: "boolean", default: false },
      svg: { type: "string" },
    },
  })
  const { json, svg } = values
  const scale: Scale = values.quick ? "quick" : "full"
  const unknown = names.find((name) => !(name in SUBJECTS))
  if (unknown !== undefined)
    misuse(`there is no subject ${unknown}: there are ${Object.keys(SUBJECTS).join(", ")}`)
  const settings: Results["settings"] = {
    scale,
    machine: machine(),
    log: "one nats-server, one copy, file storage, sync_interval always, where a subject says nothing else",
  }
  const tables: Record<string, Outcome> = {}
  if (!json) print(Object.entries(settings).map(([name, value]) => `  ${name.padEnd(24)}${value}`))
  for (const [name, measure] of Object.entries(SUBJECTS)) {
    if (names.length > 0 && !names.some((asked) => `${name}/`.startsWith(`${asked}/`))) continue
    process.stderr.write(`${name} …\n`)
    const table = await measured(measure, scale)
    tables[name] = table
    if (!json) print(["skipped" in table ? `  ${name} is skipped: ${table.skipped}` : render(table)])
  }
  if (json) print([JSON.stringify({ settings, tables }, undefined, 2)])
  if (svg !== undefined) writeFileSync(svg, drawResults([{ settings, tables }]))
}

/** What needs something that is not on this machine says what. */
async function measured(measure: (scale: Scale) => Promise<Table>, scale: Scale): Promise<Outcome> {
  try {
    return await measure(scale)
  } catch (cause) {
    if (cause instanceof NatsServerMissing) return { skipped: cause.message }
    throw cause
  }
}

function machine(): string {
  const [cpu] = cpus()
  return `${cpus().length} × ${cpu?.model ?? "unknown"}, ${bytes(totalmem())}, ${process.platform} ${release()}, Node ${process.version}`
}

function print(lines: ReadonlyArray<string>): void {
  process.stdout.write(`${lines.join("\n")}\n`)
}

await run()
