import { primaryBackup, type ReplicationMode } from "@lockstep/replication"
import type { CheckReport } from "../../../checkers/check-report.ts"
import type { CallRecord } from "../../../cluster/caller.ts"
import type { SimulatedMode } from "../../../simulator/mode.ts"
import type { World } from "../../../simulator/world.ts"
import { checkSplitRun } from "../../../split/checks.ts"
import type { SimulatedGroup } from "../../../split/group.ts"
import type { SplittingMode } from "../../../split/partition.ts"
import { SplitRun } from "../../../split/run.ts"
import { smallerSplitScenariosOf, type SplitScenario } from "../../../split/scenario.ts"
import type { SplitAudit } from "../../../split/settlement.ts"
import { isCausedByCrashes } from "../../../world-checks/dead-letters.ts"
import { Findings } from "../../../world-checks/findings.ts"
import { modeOptionsOf } from "../scenario.ts"
import { DividingRun } from "./run.ts"
import { type DividingScenario, generateDividingScenario } from "./scenario.ts"
import { workloadOf } from "./workload.ts"

const KIND = "primary-backup-splits"
const DAY_MS = 24 * 3_600_000

/** Simulates two primary-backup groups that split while their primaries fail. */
export const primaryBackupSplitsMode: SimulatedMode<SplitScenario<DividingScenario>, SplitRun> = {
  kind: KIND,
  generate: (seed, limits) => generateDividingScenario(seed, { ...limits, mode: KIND }),
  shrinkCandidates: smallerSplitScenariosOf,
  replication: ({ groups }) => replicationOf(groups[0]?.each as DividingScenario), // there are two groups
  createRun,
  check: checkRun,
  explainFailure: () => [],
}

function replicationOf({ setting }: DividingScenario): ReplicationMode {
  return primaryBackup(modeOptionsOf(setting))
}

function createRun(root: World<SplitScenario<DividingScenario>>): SplitRun {
  const hasMessaging = root.scenario.groups.some(({ each }) => each.hasMessaging)
  const mode: SplittingMode<DividingScenario> = {
    replication: replicationOf,
    workloadOf: (group) => workloadOf(group, { hasMessaging }),
    createRun: (world, random) =>
      new DividingRun(world, random, {
        strike: (fault) =>
          run.deployment.groups.find(({ name }) => name === world.scenario.place.group)?.strike(fault),
        clock: () => Math.floor(root.schedule.nowMs) + (run.deployment.hasSkippedDay ? DAY_MS : 0),
      }),
  }
  const run: SplitRun = new SplitRun(root, mode)
  return run
}

function checkRun(run: SplitRun): CheckReport {
  const { deployment, audit } = run
  let lost = 0
  for (const [group, calls] of deployment.records) {
    const kept = audit !== undefined && mayHaveLostWrites(group) ? withoutLostStamps(calls, audit) : calls
    lost += calls.length - kept.length
    deployment.records.set(group, kept)
  }
  const findings = new Findings()
  const runs = deployment.groups.flatMap(runsOf)
  for (const { name, modeRun } of runs) {
    const named = (details: Iterable<string>): ReadonlyArray<string> =>
      Array.from(details, (one) => `${name}: ${one}`)
    findings.report("no failover undoes a step of a split that is known", named(modeRun.finality.violations))
    findings.report("a durable child is on a majority of its voters", named(modeRun.falseClaims))
  }
  const sumOf = (count: "failovers" | "handovers"): number =>
    runs.reduce((sum, { modeRun }) => sum + (modeRun.succession?.[count] ?? 0), 0)
  // Crashes of several primaries can bury a message (decision 30).
  const report = checkSplitRun(
    run,
    (letter) => isCausedByCrashes(letter) && sumOf("failovers") >= 3,
    "a message that three primaries have not finished is a dead letter",
  )
  return {
    ...report,
    failures: [...findings.failures, ...report.failures],
    primaries: { failovers: sumOf("failovers"), "hand-overs": sumOf("handovers") },
    excused: { ...report.excused, "an asynchronous failover loses the latest writes": lost },
  }
}

function runsOf({
  partitions,
}: SimulatedGroup): ReadonlyArray<{ readonly name: string; readonly modeRun: DividingRun }> {
  return partitions.flatMap(({ name, world: { modeRun } }) =>
    modeRun instanceof DividingRun ? { name, modeRun } : [],
  )
}

function mayHaveLostWrites(group: SimulatedGroup): boolean {
  const { setting } = group.plan.each as DividingScenario // this mode has generated the plan
  return (
    setting.replication === "asynchronous" &&
    runsOf(group).some(({ modeRun }) => (modeRun.succession?.term ?? 0) > 1)
  )
}

function withoutLostStamps(calls: ReadonlyArray<CallRecord>, { stamps }: SplitAudit): Array<CallRecord> {
  const kept = new Set<unknown>([...stamps.values()].flat())
  return calls.filter(
    ({ call, output }) => call.member !== "stamp" || output === undefined || kept.has(call.args[0]),
  )
}
