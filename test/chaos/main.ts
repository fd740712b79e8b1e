import { commandLine, commit, misuse, positive } from "../command-line.ts"
import type { MergingMode } from "./merging/actors.ts"
import { counted, verdictOf } from "./primary-backup/table.ts"
import type { Report } from "./run.ts"

const USAGE = `
Injects faults into real servers and replicas under load, then checks the history that callers saw.

  npm run chaos -- [--minutes N] [--replicas 3|5] [--lie value|state|error]
  npm run chaos -- --mode primary-backup [--replication KIND] [--strikes N] [--servers 1|3]
  npm run chaos -- --mode multi-master|leaderless [--minutes N]

  --minutes N          how long to inject faults (default: 2)
  --replicas 3|5       3 for f = 1 (default), or 5 for f = 2
  --lie KIND           make one replica faulty throughout: value, state or error
  --replication KIND   synchronous (default), semi-synchronous or asynchronous
  --strikes N          number of kills and pauses of the primary (default: 200)
  --servers 1|3        number of nats-servers (default: 1)
  --seed N             repeat a run's faults (its timing will differ)
  --json               print the report as JSON

Ctrl-C stops the faults early. The exit code is 0 only if every check holds. See docs/internals/chaos.md.
`
const { values: options } = commandLine(USAGE, {
  options: {
    mode: { type: "string", default: "state-machine" },
    replication: { type: "string" },
    strikes: { type: "string" },
    servers: { type: "string" },
    minutes: { type: "string" },
    seed: { type: "string", default: String(Date.now() % 1_000_000) },
    replicas: { type: "string" },
    lie: { type: "string" },
    json: { type: "boolean", default: false },
  },
})
const seed = positive("seed", options.seed)
// The first signal stops the faults and runs the checks. The second one exits immediately.
const stop = new AbortController()
for (const signal of ["SIGINT", "SIGTERM"] as const)
  process.on(signal, () => (stop.signal.aborted ? process.exit(130) : stop.abort()))
const watch = {
  seed,
  signal: stop.signal,
  onProgress: (line: string): void => void process.stderr.write(`${line}\n`),
}
if (options.mode === "primary-backup") await strikePrimaries()
else if (options.mode === "state-machine") await strikeEverything()
else if (options.mode === "multi-master" || options.mode === "leaderless") await strikeSites(options.mode)
else misuse(`--mode must be state-machine, primary-backup, multi-master or leaderless, not ${options.mode}.`)

/** State machine mode: injects every kind of fault, which the replicas must mask. */
async function strikeEverything(): Promise<never> {
  refuse("replication", "strikes", "servers")
  const { minutes: given = "2", replicas = "3" } = options
  const minutes = positive("minutes", given)
  if (replicas !== "3" && replicas !== "5") misuse(`--replicas must be 3 or 5, not ${replicas}.`)
  // Set before the actors are loaded, because their mode depends on it.
  process.env["CHAOS_FAULTS_MAX"] = replicas === "3" ? "1" : "2"
  const { LIES } = await import("./actors.ts")
  const { run } = await import("./run.ts")
  const lie = LIES.find((name) => name === options.lie)
  if (options.lie !== undefined && lie === undefined)
    misuse(`--lie must be one of ${LIES.join(", ")}, not ${options.lie}.`)
  const command = announce(
    `--minutes ${minutes} --seed ${seed} --replicas ${replicas}${lie === undefined ? "" : ` --lie ${lie}`}`,
  )
  return end(await run({ ...watch, minutes, lie }), table, command)
}

/** Primary-backup mode: injects faults into the primary repeatedly. */
async function strikePrimaries(): Promise<never> {
  refuse("minutes", "replicas", "lie")
  const { strikes: given = "200", replication: wanted = "synchronous", servers: copies = "1" } = options
  const strikes = positive("strikes", given)
  const { REPLICATIONS } = await import("./primary-backup/actors.ts")
  const { run } = await import("./primary-backup/run.ts")
  const primaryTable = await import("./primary-backup/table.ts")
  const replication = REPLICATIONS.find((name) => name === wanted)
  if (replication === undefined)
    misuse(`--replication must be one of ${REPLICATIONS.join(", ")}, not ${wanted}.`)
  const servers = copies === "1" ? 1 : 3
  if (copies !== String(servers)) misuse(`--servers must be 1 or 3, not ${copies}.`)
  const command = announce(
    `--mode primary-backup --replication ${replication} --strikes ${strikes} --seed ${seed} --servers ${servers}`,
  )
  return end(await run({ ...watch, replication, strikes, servers }), primaryTable.table, command)
}

/**
 * Multi-master and leaderless modes: injects faults into replicas, disks, servers and the network of three
 * sites.
 */
async function strikeSites(mode: MergingMode): Promise<never> {
  refuse("replicas", "lie", "replication", "strikes", "servers")
  const minutes = positive("minutes", options.minutes ?? "2")
  const merging = await import("./merging/run.ts")
  const command = announce(`--mode ${mode} --minutes ${minutes} --seed ${seed}`)
  return end(await merging.run({ ...watch, mode, minutes }), merging.table, command)
}

/** Rejects options of other modes, which would otherwise be ignored silently. */
function refuse(...others: ReadonlyArray<Exclude<keyof typeof options, "json" | "mode">>): void {
  const given = others.find((name) => options[name] !== undefined)
  if (given !== undefined) misuse(`--${given} does not apply to --mode ${options.mode}.`)
}

function announce(arguments_: string): string {
  const command = `npm run chaos -- ${arguments_}`
  process.stderr.write(`${command}   (commit ${commit()})\n`)
  return command
}

/**
 * Prints the report and exits explicitly. Node 24 has been seen to spin forever in its own cleanup after
 * thirty minutes of spawning processes.
 */
function end<R extends { readonly passed: boolean; readonly evidence: string | undefined }>(
  report: R,
  asText: (report: R) => string,
  command: string,
): Promise<never> {
  const last =
    report.evidence === undefined
      ? "  every check holds"
      : `  history and logs: ${report.evidence}\n  to repeat: ${command}   (commit ${commit()})`
  const output = options.json
    ? `${JSON.stringify({ ...report, command, commit: commit() }, undefined, 2)}\n`
    : `${asText(report)}\n${last}\n`
  return new Promise(() => process.stdout.write(output, () => process.exit(report.passed ? 0 : 1)))
}

function table({ faults, operations, checks, events, restarts, log, ...rest }: Report): string {
  const { ok, failed, indeterminate } = operations
  const lines = [
    "",
    `${rest.minutes} minutes of faults, ${rest.replicas} replicas, ${rest.lie === undefined ? "none lies" : `one lies (${rest.lie})`}`,
    "",
    "  fault                times  longest time without any answer",
    ...Object.entries(faults)
      .toSorted(([a], [b]) => (a < b ? -1 : 1))
      .map(
        ([kind, { times, longestGapMs }]) =>
          `  ${kind.padEnd(19)}  ${String(times).padStart(5)}  ${(longestGapMs / 1000).toFixed(1).padStart(6)} s`,
      ),
    ...rest.skipped.map((reason) => `  skipped: ${reason}`),
    "",
    `  correct replicas: ${counted(events)}`,
    `  operator restarts: ${counted(restarts)}`,
    `  log: starts at ${log.firstSeq} after ${log.truncations} observed truncations, holds ${log.entries} entries, peak ${log.entriesMax} (${log.bytesMax} bytes)`,
    `  operations: ${ok} answered, ${failed} refused (not executed), ${indeterminate} indeterminate`,
    "",
    ...checks.flatMap(verdictOf),
  ]
  return `${lines.join("\n")}\n`
}
