import { once } from "node:events"
import { readFileSync, writeFileSync } from "node:fs"
import { availableParallelism } from "node:os"
import { Worker } from "node:worker_threads"
import {
  generateScenario,
  type SimulationResult,
  runScenario,
  type Scenario,
  type ScenarioConstraints,
  shrinkScenario,
  SIMULATED_MODES,
  Totals,
  writeHistory,
} from "@lockstep/testing"
import { commandLine, commit, misuse, positive } from "../command-line.ts"
import { replayCommand } from "./slices.ts"
import type { Done, Job } from "./worker.ts"

const kinds: ReadonlyArray<string> = SIMULATED_MODES.map(({ kind }) => kind)
const USAGE = `
Runs the protocols in simulated worlds, one per seed, and reports the rules that broke.

  npm run simulate -- [--mode MODE] [--seeds N] [--first N] [--json]         many worlds, on all cores
  npm run simulate -- [--mode MODE] --seed N [--history FILE] [--no-shrink]  one world, in detail
  npm run simulate -- --scenario FILE                                        a saved scenario

  --mode MODE          ${kinds.join(" or ")} (default: the first)
  --seeds N            number of worlds (default: 1000)
  --minutes N          start no more worlds after this time (default: no limit)
  --first N            the first seed (default: 0)
  --purpose PURPOSE    only worlds of this kind: survive, exceed or broken-log
  --workload NAME      only worlds with this workload, such as counter
  --rate-limited       an operator limits a caller's rate (state machine only)
  --stuck-calls        calls never end, and voters time out wrongly (state-machine, new-builds, splits)
  --unmounted          replicas start on empty folders, and get their disks back (the first four modes)
  --tables             the classes have tables (state-machine, primary-backup, new-builds, service, both splits)
  --transactions       the classes have transactions (state-machine, new-builds, service, splits)
  --history FILE       write the calls as JSON lines (docs/reference/history-format.md)
  --traces FILE        write each world's trace hash; a pure refactoring changes none of them
  --workers N          number of threads (default: one per core)
  --no-shrink          do not look for a smaller world that breaks the same rule
  --json               print the totals as JSON

The exit code is 1 if a rule broke. See docs/internals/simulation.md.
`
const { values: options } = commandLine(USAGE, {
  options: {
    mode: { type: "string", default: "state-machine" },
    seeds: { type: "string", default: "1000" },
    minutes: { type: "string" },
    first: { type: "string", default: "0" },
    seed: { type: "string" },
    scenario: { type: "string" },
    purpose: { type: "string" },
    workload: { type: "string" },
    "rate-limited": { type: "boolean", default: false },
    "stuck-calls": { type: "boolean", default: false },
    unmounted: { type: "boolean", default: false },
    tables: { type: "boolean", default: false },
    transactions: { type: "boolean", default: false },
    history: { type: "string" },
    workers: { type: "string", default: String(availableParallelism()) },
    traces: { type: "string" },
    "no-shrink": { type: "boolean", default: false },
    json: { type: "boolean", default: false },
  },
})
const CHUNK = 25
const { mode } = options
if (!kinds.includes(mode)) misuse(`Unknown mode ${mode}. Choose from: ${kinds.join(", ")}.`)
const limits: ScenarioConstraints = {
  mode,
  ...(options.purpose !== undefined && {
    purpose: options.purpose as NonNullable<ScenarioConstraints["purpose"]>,
  }),
  ...(options.workload !== undefined && { workload: options.workload }),
  ...(options["rate-limited"] && { rateLimited: true }),
  ...(options["stuck-calls"] && { stuckCalls: true }),
  ...(options.unmounted && { unmounted: true }),
  ...(options.tables && { tables: true }),
  ...(options.transactions && { transactions: true }),
}

if (options.scenario !== undefined) replay(JSON.parse(readFileSync(options.scenario, "utf8")) as Scenario)
else if (options.seed !== undefined) replay(generateScenario(wholeNumber(options.seed), limits))
else await runMany(wholeNumber(options.first), wholeNumber(options.seeds))

/** Runs one scenario and prints its details. Shrinks it if it fails. */
function replay(scenario: Scenario): void {
  const run = runScenario(scenario)
  if (options.history !== undefined) writeFileSync(options.history, writeHistory(run.operations()))
  print(run)
  if (run.failures.length === 0) return
  process.exitCode = 1
  if (options["no-shrink"]) return
  process.stderr.write("\nshrinking …\n")
  print(shrinkScenario(run))
}

function print(run: SimulationResult): void {
  const { answered, failed, indeterminate } = run.judgement
  const lines = [
    JSON.stringify(run.scenario, undefined, 2),
    `${(run.virtualMs / 1000).toFixed(1)} virtual seconds, ${run.entries} entries; calls: ${answered} answered, ${failed} failed, ${indeterminate} indeterminate; trace ${run.traceHash}`,
    ...Object.entries(run.judgement.excused ?? {}).map(
      ([limit, count]) => `excused ${count} times: ${limit}`,
    ),
    ...run.failures.map(({ rule, detail }) => `BROKEN: ${rule}\n  ${detail}`),
    run.failures.length === 0 ? "every rule holds" : "",
  ]
  process.stdout.write(`${lines.join("\n")}\n`)
}

/** Runs many seeds on all cores. */
async function runMany(first: number, seeds: number): Promise<void> {
  const totals = new Totals()
  const failed: Array<Done["failed"][number]> = []
  const traces: Array<Done["traces"][number]> = []
  const start = performance.now()
  const deadline =
    start + (options.minutes === undefined ? Infinity : positive("minutes", options.minutes) * 60_000)
  let next = first
  const work = async (): Promise<void> => {
    const worker = new Worker(new URL("worker.ts", import.meta.url))
    while (next < first + seeds && performance.now() < deadline) {
      const job: Job = { from: next, count: Math.min(CHUNK, first + seeds - next), limits }
      next += job.count
      const done = await doneBy(worker, job)
      totals.merge(done.totals)
      traces.push(...done.traces)
      for (const failure of done.failed) {
        failed.push(failure)
        process.stderr.write(`\r${failureLine(failure)}\u001B[K\n`)
      }
      progress(totals.seeds, seeds)
    }
    await worker.terminate()
  }
  await Promise.all(Array.from({ length: Math.max(1, wholeNumber(options.workers)) }, work))
  if (process.stderr.isTTY) process.stderr.write("\r\u001B[K")
  if (options.traces !== undefined) writeFileSync(options.traces, linesOf(traces))
  report(totals, failed, (performance.now() - start) / 1000)
  process.exitCode = failed.length === 0 ? 0 : 1
}

/** Rejects if the worker dies, for example because one of the job's seeds ran out of memory. */
async function doneBy(worker: Worker, job: Job): Promise<Done> {
  try {
    worker.postMessage(job)
    const [done] = (await once(worker, "message")) as [Done] // posted by worker.ts
    return done
  } catch (cause) {
    throw new Error(`One of the seeds ${job.from} to ${job.from + job.count - 1} crashed its worker.`, {
      cause,
    })
  }
}

function linesOf(traces: ReadonlyArray<Done["traces"][number]>): string {
  return traces
    .toSorted(([a], [b]) => a - b)
    .map(([seed, hash]) => `${seed} ${hash}\n`)
    .join("")
}

function failureLine({ seed, rules }: Done["failed"][number]): string {
  return `seed ${seed} broke: ${rules.join("; ")}\n  replay: ${replayCommand(seed, limits)}   (commit ${commit()})`
}

function progress(done: number, seeds: number): void {
  if (process.stderr.isTTY) process.stderr.write(`\r${done} of ${seeds} seeds\u001B[K`)
  else if (done % 1000 < CHUNK) process.stderr.write(`${done} of ${seeds} seeds\n`)
}

function report(totals: Totals, failed: ReadonlyArray<Done["failed"][number]>, seconds: number): void {
  const calls = totals.answered + totals.failed + totals.indeterminate
  const share = (count: number): string => `${((100 * count) / Math.max(1, calls)).toFixed(1)} %`
  if (options.json) {
    process.stdout.write(`${JSON.stringify({ totals, failedSeeds: failed, seconds }, undefined, 2)}\n`)
    return
  }
  const table = (counts: Readonly<Record<string, number>>): ReadonlyArray<string> =>
    Object.entries(counts)
      .toSorted(([, a], [, b]) => b - a)
      .map(([name, count]) => `    ${name.padEnd(76)}${count.toLocaleString("en-US").padStart(12)}`)
  const lines = [
    `  ${totals.seeds.toLocaleString("en-US")} seeds in ${seconds.toFixed(0)} s: ${(totals.virtualMs / 3_600_000).toFixed(1)} virtual hours, ${totals.entries.toLocaleString("en-US")} log entries; ${totals.repeated} seeds run twice, with equal traces`,
    `  calls: ${totals.answered.toLocaleString("en-US")} answered (${share(totals.answered)}), ${totals.failed.toLocaleString("en-US")} failed (${share(totals.failed)}), ${totals.indeterminate.toLocaleString("en-US")} indeterminate (${share(totals.indeterminate)})`,
    "",
    "  runs by purpose",
    ...table(totals.purposes),
    ...(Object.keys(totals.primaries).length === 0 ? [] : ["  primaries", ...table(totals.primaries)]),
    "  faults",
    ...table(totals.faults),
    ...(Object.keys(totals.excused).length === 0
      ? []
      : [
          "  excused, by documented limit",
          ...table(totals.excused),
          "  runs with an excuse",
          ...table(totals.excusedRuns),
        ]),
    "  checked, by checker",
    ...table(totals.checked),
    `    histories that exceeded the checker's step limit: ${totals.outOfSteps}`,
    "",
    failed.length === 0 ? "  every rule held" : `  ${failed.length} seeds broke a rule`,
  ]
  process.stdout.write(`${lines.join("\n")}\n`)
}

function wholeNumber(text: string): number {
  const number = Number(text)
  if (Number.isSafeInteger(number) && number >= 0) return number
  return misuse(`${text} is not a whole number`)
}
