import { copyFile } from "node:fs/promises"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { Random } from "@lockstep/testing"
import { faultsMax, type Lie, List, Register } from "./actors.ts"
import { keepEvidence } from "./evidence.ts"
import { Episodes, type FaultFigures } from "./episodes.ts"
import { generateEpisode, type Episode } from "./nemesis.ts"
import { canFillDisks } from "./replica-store.ts"
import { Site } from "./site.ts"
import {
  type Check,
  equalReplicas,
  everyoneIsServed,
  exactlyOnce,
  everyClientIsServed,
  explained,
  floor,
  linearizable,
  onlyTheLiarDissents,
  stoppedForAReason,
  truncated,
} from "./checks.ts"
import { Workload } from "./workload.ts"

export interface RunOptions {
  readonly minutes: number
  readonly seed: number
  readonly lie?: Lie | undefined
  /** Episodes to run before the random ones. */
  readonly first?: ReadonlyArray<Episode>
  /** Stops the faults early. The checks still run. */
  readonly signal?: AbortSignal
  /** Receives progress lines. */
  readonly onProgress?: (line: string) => void
}

/** The actions and findings of a run. */
export interface Report {
  readonly seed: number
  readonly replicas: number
  readonly lie: Lie | undefined
  /** How long faults were injected. */
  readonly minutes: number
  readonly faults: Readonly<Record<string, FaultFigures>>
  /** Counts of the replicas' storage events. */
  readonly events: Readonly<Record<string, number>>
  /** The number of operator restarts, by the reason why the replica had stopped. */
  readonly restarts: Readonly<Record<string, number>>
  readonly log: {
    readonly entries: number
    readonly entriesMax: number
    readonly bytesMax: number
    readonly firstSeq: number
    readonly truncations: number
  }
  /** The faults that this machine cannot inject, with the reasons. */
  readonly skipped: ReadonlyArray<string>
  readonly operations: { readonly ok: number; readonly failed: number; readonly indeterminate: number }
  readonly checks: ReadonlyArray<Check>
  readonly passed: boolean
  /** The directory with the history and logs, if a check failed. */
  readonly evidence: string | undefined
}

/** The clients' deadlines: one is so short that calls end undecided in most faults, and are retried. */
const DEADLINES_MS = [1000, 5000, 20_000]
/** The workload for the state machine group. */
export const WORKLOAD = {
  actors: { List, Register },
  callersPerClient: 4,
  pauseMsMean: 30,
  listShare: 0.5,
  retryChance: 1,
  plausible: new Set(["Overloaded"]),
}
const CALM_MS = { min: 300, max: 2500 }
/** The probability of copying a store between two episodes, for a later rollback. */
const COPY_CHANCE = 0.5
/** The calls that each caller must complete after the last fault, and their time limit. */
const TAIL = { calls: 20, msMax: 60_000 }

/** Injects a series of faults under load, then runs all checks. */
export async function run(options: RunOptions): Promise<Report> {
  const { minutes, seed, lie, onProgress = () => undefined } = options
  const random = new Random(seed)
  await using site = await Site.start({ lie, deadlinesMs: DEADLINES_MS, random: random.fork("network") })
  const workload = new Workload(site.clients, random.fork("workload"), WORKLOAD)
  await workload.progress(5, TAIL.msMax)
  const startMs = performance.now()
  const endMs = startMs + minutes * 60_000
  const report = (line: string): void => onProgress(`${clock(performance.now() - startMs)}  ${line}`)
  const episodes = new Episodes(site, workload, report)
  const nemesis = random.fork("nemesis")
  const copying = random.fork("copying")
  const first = [...(options.first ?? [])]
  const isOver = (): boolean => performance.now() > endMs && first.length === 0
  while (!isOver() && !options.signal?.aborted && episodes.broken.length === 0) {
    await sleep(nemesis.integer(CALM_MS.min, CALM_MS.max))
    if (first.length > 0 || copying.chance(COPY_CHANCE))
      await site.keepCopy(copying.pick(site.correct), copying.pick(["whole", "torn"] as const))
    await episodes.add(first.shift() ?? generateEpisode(nemesis, site))
  }
  report("the last fault is over; every caller must be served now")
  const tail = everyoneIsServed(await workload.progress(TAIL.calls, TAIL.msMax), TAIL.calls)
  await workload.stop()
  await workload.readAll().catch((cause: unknown) => episodes.broken.push(`final read: ${String(cause)}`))
  await site.logWatch.look().catch(() => undefined)
  report(`checking ${workload.operations.length} operations`)
  const checks = await judge(site, workload, episodes, tail)
  const passed = checks.every((check) => check.broken.length === 0)
  const { entries, entriesMax, bytesMax, firstSeq, truncations } = site.logWatch
  return {
    seed,
    replicas: 2 * faultsMax + 1,
    lie,
    minutes,
    faults: Object.fromEntries(episodes.faults),
    events: site.events,
    restarts: Object.fromEntries(site.restarts),
    log: { entries, entriesMax, bytesMax, firstSeq, truncations },
    skipped: canFillDisks ? [] : ["replica disk full: prlimit (util-linux) is not installed"],
    checks,
    passed,
    operations: {
      ok: workload.answeredAtMs.length,
      failed: workload.refused.length,
      indeterminate: workload.indeterminate,
    },
    evidence: passed ? undefined : await evidence(site, workload),
  }
}

/** Runs all checks at the end of a run. */
async function judge(
  site: Site,
  { operations, refused, unexplained, retried }: Workload,
  { count, answered, broken }: Episodes,
  tail: Check,
): Promise<ReadonlyArray<Check>> {
  return [
    { rule: "everything recovers from every fault", judged: `${count} episodes`, broken },
    linearizable(operations),
    exactlyOnce(operations, refused),
    await equalReplicas(site),
    onlyTheLiarDissents(site),
    tail,
    floor({ during: sum(answered.values()), episodes: count }),
    everyClientIsServed(answered, count),
    truncated(site),
    stoppedForAReason(site),
    explained(unexplained, retried),
  ]
}

/** Saves the history and the logs of replicas and servers for debugging. */
async function evidence(site: Site, { operations }: Workload): Promise<string> {
  const directory = await keepEvidence(operations, site.replicas)
  for (const [i, { logFile }] of site.servers.entries())
    await copyFile(logFile, join(directory, `n${i}.log`)).catch(() => undefined)
  return directory
}

function sum(numbers: Iterable<number>): number {
  return [...numbers].reduce((total, number) => total + number, 0)
}

function clock(ms: number): string {
  return `${(ms / 1000).toFixed(1).padStart(6)} s`
}
