import { writeFileSync } from "node:fs"
import { cpus, release, totalmem } from "node:os"
import { NatsServerMissing } from "lockstep"
import { commandLine, misuse, positive } from "../command-line.ts"
import { MACHINE_FAULTS } from "../sick-machine.ts"
import { measureActors } from "./actors.ts"
import { measureChangeCost } from "./change-cost.ts"
import { measureCheckpointCost } from "./checkpoint-cost.ts"
import { measureCodedCheckpoints } from "./coded-checkpoints.ts"
import { measureCommands } from "./commands.ts"
import { measureComparison } from "./comparison.ts"
import { measureCounts } from "./counts.ts"
import { measureData } from "./data.ts"
import { measureDeployed } from "./deployed.ts"
import { FAULT_MODES, type FaultSelection, measureFaults } from "./faults.ts"
import { measureGateway } from "./gateway.ts"
import { GROWTH_FEATURES, measureGrowth } from "./growth.ts"
import { measureIdleActors } from "./idle-actors.ts"
import { measureLogLength } from "./log-length.ts"
import { measureMerging } from "./merging.ts"
import { measureMessages } from "./messages.ts"
import { measureModes } from "./modes.ts"
import { measurePartitions } from "./partitions.ts"
import { measurePeers } from "./peers.ts"
import { measureQuorums } from "./quorums.ts"
import { measureRecovery } from "./recovery.ts"
import { measureReplicaFaults } from "./replica-faults.ts"
import { drawResults, type Outcome, type Results } from "./results.ts"
import type { Scale } from "./scale.ts"
import { measureScaleOut } from "./scale-out.ts"
import { LOADS, measureClients, measureOverload } from "./service/clients.ts"
import { measureService } from "./service/service.ts"
import { smallBank } from "./service/smallbank.ts"
import { ycsb } from "./service/ycsb.ts"
import { measureSizes } from "./sizes.ts"
import { measureSplit } from "./split.ts"
import { measureTableMemory, measureTables } from "./tables.ts"
import { measureTimers } from "./timers.ts"
import { measureTracing } from "./tracing.ts"
import { measureVariants } from "./variants.ts"
import { measureWaitingRuns } from "./waiting-runs.ts"
import { measureWorkflows } from "./workflows.ts"
import { bytes, render, type Table } from "./table.ts"

type Subject = (scale: Scale, against: string | undefined, selection: FaultSelection) => Promise<Table>

/** One table for each subject, in this order. `merging` also selects `merging/change`. */
const SUBJECTS: Readonly<Record<string, Subject>> = {
  "service/ycsb": (scale) => measureService(ycsb(scale), scale),
  "service/smallbank": (scale) => measureService(smallBank(scale), scale),
  "service/clients": (scale, against) => measureClients(LOADS.separate, scale, against),
  "service/batching": (scale, against) => measureClients(LOADS.batching, scale, against),
  "service/lone": (scale, against) => measureClients(LOADS.lone, scale, against),
  "service/overload": measureOverload,
  counts: measureCounts,
  deployed: measureDeployed,
  comparison: measureComparison,
  peers: measurePeers,
  gateway: measureGateway,
  variants: measureVariants,
  commands: measureCommands,
  faults: (scale, _, selection) => measureFaults(scale, selection),
  "replica-faults": measureReplicaFaults,
  modes: measureModes,
  merging: measureMerging,
  "merging/change": (scale) => measureChangeCost("multiMaster", scale),
  quorums: measureQuorums,
  "quorums/change": (scale) => measureChangeCost("leaderless", scale),
  messages: measureMessages,
  "messages/timers": measureTimers,
  workflows: measureWorkflows,
  "workflows/waiting": measureWaitingRuns,
  tracing: measureTracing,
  tables: measureTables,
  "tables/memory": measureTableMemory,
  data: measureData,
  ...Object.fromEntries(
    GROWTH_FEATURES.map((feature): [string, Subject] => [
      `growth/${feature}`,
      (scale, _, selection) => measureGrowth(feature, scale, selection),
    ]),
  ),
  sizes: measureSizes,
  recovery: measureRecovery,
  actors: measureActors,
  partitions: measurePartitions,
  "scale-out": measureScaleOut,
  split: measureSplit,
  "log-length": measureLogLength,
  "checkpoint-cost": measureCheckpointCost,
  "idle-actors": measureIdleActors,
  "coded-checkpoints": measureCodedCheckpoints,
}

const USAGE = `
Benchmarks Lockstep on this machine, and prints one table per subject. A slow machine causes no failure.
Compare ratios between machines, not absolute figures.

  npm run bench -- [--quick] [--json] [--svg FILE] [--against DIR] [--mode M] [--fault F] [--runs N] [SUBJECT ...]

  --quick        use small sizes: a smoke test with rough figures
  --json         print all figures as JSON
  --svg FILE     also write charts to FILE
  --against DIR  counts, service/clients, /batching and /lone compare with another checkout, built by npm ci
  --mode M,...   faults, growth: only these of ${FAULT_MODES.join(", ")}
  --fault F,...  faults: only these of ${MACHINE_FAULTS.join(", ")}
  --runs N       faults, growth: repeat each row, and give the median and the range (default: 1)

  Subjects (default: all): ${Object.keys(SUBJECTS).join(", ")}

A full run takes about two hours on two cores. See docs/reference/benchmarks.md.
`

async function run(): Promise<void> {
  const { values, positionals: names } = commandLine(USAGE, {
    allowPositionals: true,
    options: {
      quick: { type: "boolean", default: false },
      json: { type: "boolean", default: false },
      against: { type: "string" },
      svg: { type: "string" },
      mode: { type: "string" },
      fault: { type: "string" },
      runs: { type: "string", default: "1" },
    },
  })
  const { json, svg } = values
  const scale: Scale = values.quick ? "quick" : "full"
  const unknown = names.find((asked) => !Object.keys(SUBJECTS).some((name) => selects(asked, name)))
  if (unknown !== undefined)
    misuse(`Unknown subject ${unknown}. Choose from: ${Object.keys(SUBJECTS).join(", ")}.`)
  const selection = {
    modes: choices("mode", values.mode, FAULT_MODES),
    faults: choices("fault", values.fault, MACHINE_FAULTS),
    runs: Math.ceil(positive("runs", values.runs)),
  }
  const settings: Results["settings"] = {
    scale,
    machine: machine(),
    log: "one nats-server, one copy, file storage, sync_interval always, unless a subject says otherwise",
  }
  const tables: Record<string, Outcome> = {}
  if (!json) print(Object.entries(settings).map(([name, value]) => `  ${name.padEnd(24)}${value}`))
  for (const [name, measure] of Object.entries(SUBJECTS)) {
    if (names.length > 0 && !names.some((asked) => selects(asked, name))) continue
    process.stderr.write(`${name} …\n`)
    const table = await measured(() => measure(scale, values.against, selection))
    tables[name] = table
    if (!json) print(["skipped" in table ? `  ${name} is skipped: ${table.skipped}` : render(table)])
  }
  if (json) print([JSON.stringify({ settings, tables }, undefined, 2)])
  if (svg !== undefined) writeFileSync(svg, drawResults([{ settings, tables }]))
}

/** Parses a list with commas. */
function choices(
  option: string,
  text: string | undefined,
  known: ReadonlyArray<string>,
): ReadonlyArray<string> | undefined {
  const unknown = text?.split(",").find((name) => !known.includes(name))
  if (unknown !== undefined) misuse(`Unknown ${option} ${unknown}. Choose from: ${known.join(", ")}.`)
  return text?.split(",")
}

function selects(asked: string, subject: string): boolean {
  return `${subject}/`.startsWith(`${asked}/`)
}

/** Runs a subject, or skips it with the reason if nats-server is missing. */
async function measured(measure: () => Promise<Table>): Promise<Outcome> {
  try {
    return await measure()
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
