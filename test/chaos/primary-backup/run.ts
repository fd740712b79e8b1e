import { setTimeout as sleep } from "node:timers/promises"
import { Random } from "@lockstep/testing"
import { keepEvidence } from "../evidence.ts"
import {
  type Check,
  everyoneIsServed,
  exactlyOnce,
  explained,
  type History,
  lastLists,
  linearizable,
} from "../checks.ts"
import { within } from "../waiting.ts"
import { Workload } from "../workload.ts"
import { actorsOf, type Replication } from "./actors.ts"
import { TermHistory } from "./term-history.ts"
import { checkLosses, type Losses } from "./losses.ts"
import { Site } from "./site.ts"
import { describe, generateStrike, inflict, isUngraceful, kindOf, type Strike } from "./strike.ts"

export interface RunOptions {
  readonly replication: Replication
  /** The number of kills and pauses of the primary. Graceful stops and hand-overs are additional. */
  readonly strikes: number
  readonly seed: number
  readonly servers: 1 | 3
  /** Faults to inject before the random ones. */
  readonly first?: ReadonlyArray<Strike>
  /** Stops the faults early. The checks still run. */
  readonly signal?: AbortSignal
  /** Receives progress lines. */
  readonly onProgress?: (line: string) => void
}

/** The actions and findings of a run. */
export interface Report {
  readonly replication: Replication
  readonly seed: number
  readonly servers: number
  readonly seconds: number
  readonly strikes: Readonly<Record<string, StrikeFigures>>
  /** The number of terms in the log. */
  readonly terms: number
  readonly operations: Operations
  /** The reported loss window and the actual loss of each failover that reported one. */
  readonly windows: Losses["windows"]
  /** Counts of the replicas' storage events. */
  readonly events: Readonly<Record<string, number>>
  readonly checks: ReadonlyArray<Check>
  readonly passed: boolean
  /** The directory with the history and logs, if a check failed. */
  readonly evidence: string | undefined
}

export interface Operations {
  readonly reads: number
  /** Acknowledged writes, and how many of them were lost. */
  readonly acknowledged: number
  readonly lost: number
  /** Attempts that ended undecided, retries, and calls that stayed undecided. */
  readonly undecided: number
  readonly retried: number
  readonly unknown: number
  /** Calls that failed with an error that guarantees they were not executed. */
  readonly refused: number
}

/** Statistics of the longest time without an acknowledged write, from each fault until recovery. */
export interface StrikeFigures {
  readonly times: number
  readonly medianMs: number
  readonly p99Ms: number
  readonly maxMs: number
}

/** One deadline per caller. Some are short enough that calls end undecided in most failovers. */
const DEADLINES_MS = [1000, 1000, 5000, 5000, 20_000, 20_000]
/** The calls that each caller must complete after the last fault, and their time limit. */
const TAIL = { calls: 20, msMax: 60_000 }
const CALM_MS_MAX = 500
const ANSWER = { timeMsMax: 30_000, everyMs: 5 }

/** Injects faults into the primary repeatedly under load, then checks all guarantees of the setting. */
export async function run(options: RunOptions): Promise<Report> {
  const { replication, seed, servers, onProgress = () => undefined } = options
  const random = new Random(seed)
  await using site = await Site.start({
    replication,
    servers,
    deadlinesMs: DEADLINES_MS,
    random: random.fork("network"),
  })
  const workload = new Workload(site.clients, random.fork("workload"), workloadOf(replication))
  await workload.progress(5, TAIL.msMax)
  const startMs = performance.now()
  const report = (line: string): void => onProgress(`${clock(performance.now() - startMs)}  ${line}`)
  const { gaps, broken } = await strikeAll(site, workload, {
    ...options,
    random: random.fork("nemesis"),
    report,
  })
  const lastedMs = performance.now() - startMs
  report("the last fault is over; every caller must be served now")
  const tail = everyoneIsServed(await workload.progress(TAIL.calls, TAIL.msMax), TAIL.calls)
  await workload.stop()
  await workload.readAll().catch((cause: unknown) => broken.push(`final read: ${String(cause)}`))
  report(`checking ${workload.operations.length} operations`)
  const termHistory = new TermHistory(new Map(site.replicas.map(({ replica, log }) => [replica, log])))
  const losses = lossesOf(workload.operations, termHistory)
  const rule = "the group recovers from every strike"
  const checks: ReadonlyArray<Check> = [
    { rule, judged: `${[...gaps.values()].flat().length} strikes`, broken },
    ...verdict(replication, workload, losses),
    termHistory.onePrimaryEach(),
    tail,
    explained(workload.unexplained, workload.retried),
  ]
  const passed = checks.every((check) => check.broken.length === 0)
  return {
    replication,
    seed,
    servers,
    seconds: Math.round(lastedMs / 1000),
    strikes: Object.fromEntries([...gaps].map(([kind, of]) => [kind, figuresOf(of)])),
    terms: termHistory.terms.length,
    operations: operationsOf(workload, losses),
    windows: losses.windows,
    events: eventsOf(site),
    checks,
    passed,
    evidence: passed ? undefined : await keepEvidence(workload.operations, site.replicas),
  }
}

/** The outcome of the faults: the longest write gaps by kind, and the failed recoveries. */
interface Struck {
  readonly gaps: ReadonlyMap<string, ReadonlyArray<number>>
  readonly broken: Array<string>
}

async function strikeAll(
  site: Site,
  workload: Workload,
  options: RunOptions & { readonly random: Random; readonly report: (line: string) => void },
): Promise<Struck> {
  const { random, report } = options
  const first = [...(options.first ?? [])]
  const gaps = new Map<string, ReadonlyArray<number>>()
  const broken: Array<string> = []
  let violent = 0
  while (violent < options.strikes && !options.signal?.aborted && broken.length === 0) {
    const strike = first.shift() ?? generateStrike(random)
    if (isUngraceful(strike)) violent++
    let text = kindOf(strike)
    try {
      const primary = await site.inSync()
      text = describe(strike, primary.process.replica)
      const fromMs = performance.now()
      const gapMs = await gapOf(workload, async () => {
        await inflict(site, primary, strike)
        await site.inSync()
      })
      gaps.set(kindOf(strike), [...(gaps.get(kindOf(strike)) ?? []), gapMs])
      const lasted = seconds(performance.now() - fromMs)
      report(`${violent}: ${text}; longest gap ${gapMs.toFixed(0)} ms, ${lasted} in total`)
    } catch (cause) {
      broken.push(`strike ${violent}: ${text}: ${String(cause)}`)
    }
    await sleep(random.integer(0, CALM_MS_MAX))
  }
  return { gaps, broken }
}

/**
 * Returns the longest time without an acknowledged write, in milliseconds, from the start of `disturb` until
 * writes succeed after it.
 */
async function gapOf(workload: Workload, disturb: () => Promise<void>): Promise<number> {
  const from = { atMs: performance.now(), operations: workload.operations.length }
  await disturb()
  const since = workload.operations.length
  await within("writes are answered again", async () => writesSince(workload, since)[0], ANSWER)
  return longestGapMs(writesSince(workload, from.operations), from.atMs)
}

/** Checks the setting's guarantees for acknowledged writes. */
function verdict(
  replication: Replication,
  { operations, refused }: Workload,
  { lost, checks }: Losses,
): ReadonlyArray<Check> {
  if (replication === "asynchronous") return [...checks, exactlyOnce(operations, refused, lost)]
  return [linearizable(operations), exactlyOnce(operations, refused)]
}

function workloadOf(replication: Replication) {
  const isSafe = replication !== "asynchronous"
  return {
    actors: actorsOf(replication),
    // Makes each command a batch with its own position.
    callersPerClient: 1,
    pauseMsMean: 10,
    // A lost register write is invisible once the register is overwritten.
    listShare: isSafe ? 0.5 : 1,
    retryChance: 0.8,
    // A new primary may not have reached enough backups yet, and a session can be lost like any write.
    plausible: new Set(["Overloaded", "NotEnoughReplicas", ...(isSafe ? [] : ["SessionExpired"])]),
  }
}

function lossesOf(history: History, termHistory: TermHistory): Losses {
  const acknowledged = history.filter(({ input, output }) => input[0] === "append" && output !== undefined)
  const surviving = new Set([...lastLists(history).values()].flat())
  const items = acknowledged.map(({ input }) => Number(input[1]))
  return checkLosses(items, surviving, termHistory)
}

function operationsOf(workload: Workload, { lost }: Losses): Operations {
  const { undecided, retried, indeterminate, refused } = workload
  const acknowledged = writesSince(workload, 0).length
  const reads = workload.answeredAtMs.length - acknowledged
  const unknown = indeterminate
  return { reads, acknowledged, lost: lost.size, undecided, retried, unknown, refused: refused.length }
}

/** Returns the acknowledgement times of writes, starting at operation `from`. */
function writesSince({ operations }: Workload, from: number): ReadonlyArray<number> {
  return operations
    .slice(from)
    .flatMap(({ input, return: at }) => (input[0] === "read" || at === undefined ? [] : [at]))
}

function longestGapMs(answers: ReadonlyArray<number>, fromMs: number): number {
  return Math.max(...answers.map((at, i) => at - (answers[i - 1] ?? fromMs)))
}

function figuresOf(gapsMs: ReadonlyArray<number>): StrikeFigures {
  const sorted = gapsMs.toSorted((a, b) => a - b)
  const at = (share: number): number => Math.round(sorted[Math.ceil(share * sorted.length) - 1] ?? 0)
  return { times: sorted.length, medianMs: at(0.5), p99Ms: at(0.99), maxMs: at(1) }
}

/** Counts the storage events that the replicas logged. */
function eventsOf({ replicas }: Site): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {}
  for (const { log } of replicas)
    for (const { event } of log) if (STORAGE_EVENTS.has(event)) counts[event] = (counts[event] ?? 0) + 1
  return counts
}

const STORAGE_EVENTS: ReadonlySet<string> = new Set([
  "restored",
  "installed",
  "journal-cut",
  "journal-failed",
  "checkpoint-damaged",
  "checkpoint-failed",
  "truncation-failed",
  "rejoining",
  "halted",
  "failed",
])

function clock(ms: number): string {
  return `${(ms / 1000).toFixed(1).padStart(6)} s`
}

function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}
