import { GroupName } from "@lockstep/core"
import {
  carryOutPlacement,
  describeMove,
  placementObstacleIn,
  planHandOvers,
  planMoves,
  type Pool,
  spreadPrimaries,
} from "@lockstep/operator"
import { describeGroup } from "@lockstep/nats"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import type { Deployment } from "../deployment/deployment.ts"
import { describeMisconfiguration, findReplicaReport } from "../deployment/readiness.ts"
import type { ProjectGroup } from "../project/project.ts"
import { printStderr } from "../subcommand.ts"
import type { ApplyStep } from "./step.ts"

/** Returns the pool that the manifest describes, or undefined if every replica hosts every partition. */
export function poolOf({
  manifest: { replicas, voters },
  classes: { mode },
}: ProjectGroup): Pool | undefined {
  if (voters === undefined || !mode.uses.includes("log")) return undefined
  const locations = Object.fromEntries(replicas.map(({ name, host, zone }) => [name, { host, zone }]))
  return { mode, voters, replicas: replicas.map(({ name }) => name), locations }
}

/** Returns the steps that move a group's partitions onto the manifest's replicas. Undefined without `voters`. */
export async function planPlacement(
  deployment: Deployment,
  survey: GroupStatusSnapshot,
  { dryRun }: { readonly dryRun: boolean },
): Promise<ReadonlyArray<ApplyStep> | undefined> {
  const { connection, manifest, timeoutMs: deadlineMs } = deployment
  const pool = poolOf(deployment)
  if (pool === undefined) {
    checkUnplaced(deployment, survey)
    return undefined
  }
  const [name, { partitions }] = [GroupName(manifest.group), manifest]
  const { group, moves } = await planMoves(connection, name, { ...pool, partitions })
  if (moves.length === 0 && group.placement?.voters === pool.voters) {
    const isUneven = planHandOvers(survey.replicas, group.rosters).length > 0
    return isUneven ? [{ text: "spread the primaries", run: () => evenOutPrimaries(deployment) }] : []
  }
  const count = `${moves.length} of ${formatCountOf(partitions, "partition")}`
  if (moves.length > 0)
    printStderr([`Group ${group.group} must move ${count}:`, ...moves.map(describeMove)].join("\n  "))
  if (!dryRun) await checkReplicas(deployment, new Set(moves.flatMap(({ joining }) => joining)))
  const onProgress = (text: string): void => printStderr(`${group.group}: ${text}`)
  return [
    {
      text: `place each partition on ${pool.voters} of ${formatCountOf(pool.replicas.length, "replica")}: move ${count}`,
      async run() {
        if (moves.length > 0)
          onProgress("If this command is interrupted, run it again before you stop a replica.")
        // An earlier step may have split the group.
        await carryOutPlacement(connection, await planMoves(connection, name, pool), {
          deadlineMs,
          onProgress,
        })
      },
    },
  ]
}

/** Spreads the primaries of a placed group. Elections, moves and restarts leave them wherever they happen to be. */
export async function evenOutPrimaries({ connection, manifest, classes }: Deployment): Promise<void> {
  if (classes.mode.traits.decides !== "primary") return
  const group = await describeGroup(connection, GroupName(manifest.group))
  const count = group.placement === undefined ? 0 : await spreadPrimaries(connection, group)
  if (count > 0)
    printStderr(`${group.group}: Handed over ${formatCountOf(count, "partition")} to spread the primaries.`)
}

function checkUnplaced({ manifest, names }: Deployment, { placement }: GroupStatusSnapshot): void {
  if (placement !== undefined)
    throw new Failure(
      "refused",
      `group ${manifest.group} is placed, but the manifest gives it no voters. Nothing was changed.`,
      `set voters: ${placement.voters} to keep the placement, or voters: ${names.length} to put every partition on every replica`,
    )
}

/** A replica that leaves may be down. One that gets a partition must run the group's build. */
async function checkReplicas(deployment: Deployment, joining: ReadonlySet<string>): Promise<void> {
  const silent = await deployment.waitFor((survey) => {
    for (const report of survey.replicas) {
      const obstacle = placementObstacleIn(report, deployment.classes)
      if (obstacle !== undefined && deployment.names.includes(report.replica))
        throw refusal(`${report.replica} ${obstacle}`)
    }
    const [wrong] = [...joining].flatMap((name) => describeMisconfiguration(name, survey, deployment) ?? [])
    if (wrong !== undefined) throw refusal(wrong)
    return [...joining].flatMap((name) =>
      findReplicaReport(name, survey) ? [] : `${name} does not respond in group ${survey.group}`,
    )
  })
  if (silent !== undefined) throw refusal(silent)
}

function refusal(why: string): Failure {
  return new Failure(
    "refused",
    `${why}. Nothing was changed: the partitions keep their voters.`,
    "start that replica with the configuration from lockstep render and the same code as the other replicas, then run lockstep apply again. If the whole group should get new code, run lockstep upgrade first",
  )
}
