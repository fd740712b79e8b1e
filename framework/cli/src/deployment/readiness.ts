import {
  describeDispute,
  type GroupStatusSnapshot,
  type ReplicaReportWithClockSkew,
} from "@lockstep/operator/readers"
import { type PartitionReport, partitionReportIn } from "@lockstep/runtime"
import type { Deployment } from "./deployment.ts"

export function findReplicaReport(
  name: string,
  { replicas }: GroupStatusSnapshot,
): ReplicaReportWithClockSkew | undefined {
  return replicas.find(({ replica }) => replica === name)
}

/**
 * Returns one message for each replica in `names` that is not ready. This check is stricter than a replica's
 * `/ready` endpoint, because it also compares the replica with the rest of the group.
 */
export function describeUnreadyReplicas(
  names: ReadonlyArray<string>,
  survey: GroupStatusSnapshot,
): ReadonlyArray<string> {
  return names.flatMap((name) => {
    const report = findReplicaReport(name, survey)
    if (report === undefined) return `${name} does not respond`
    const [why] = report.partitions.flatMap((partition) => unreadyReasonOf(name, partition, survey) ?? [])
    if (why !== undefined) return `${name} ${why}`
    return report.live ? [] : `${name} has failed`
  })
}

function unreadyReasonOf(
  name: string,
  own: PartitionReport,
  survey: GroupStatusSnapshot,
): string | undefined {
  const { halted, onProbation, caughtUp, waits, log, build, term, role, partition } = own
  if (halted !== undefined) return `has halted: ${halted.detail}`
  if (onProbation) return "is on probation"
  if (!caughtUp) return waits === undefined ? "has not caught up" : `is waiting: ${waits}`
  const dispute = describeDispute(survey, partition)
  if (dispute !== undefined) return `reports that ${dispute.found}: ${dispute.remedy}`
  if (log?.isFull === true)
    return "reports that the group's replication log has reached its size limit (log.maxBytes)"
  if (role === "voter" && term?.inSync.some((one) => one === name) === false) return "is not in sync"
  if (build === undefined) return undefined
  if (build.own === build.stated && !build.executes)
    return "has the same code version (build) as the group, but has not started executing calls yet"
  const isLate = survey.replicas.some(
    (report) => (partitionReportIn(report, partition)?.build?.since ?? 0) > build.since,
  )
  return isLate
    ? "is behind the other replicas: it has not yet processed the group's latest switch of code version (build). If it runs other code than they do, restart it with theirs"
    : undefined
}

/** Whether the voters of every partition are exactly `names`. */
export function hasExactlyTheseVoters(
  names: ReadonlyArray<string>,
  { rosters }: Pick<GroupStatusSnapshot, "rosters">,
): boolean {
  return rosters.every(({ voters }) => voters.toSorted().join() === names.toSorted().join())
}

/**
 * Returns the ids of the builds (versions of the actor code) that the group currently executes. Considers
 * only voting replicas that have caught up with the log. For each of these replicas, uses the build that the
 * log designates. If the log designates no build, uses the build that the replica runs.
 */
export function activeBuildIdsOf({ replicas }: GroupStatusSnapshot): ReadonlySet<string> {
  return new Set(
    replicas.flatMap(({ partitions, build: own }) =>
      partitions.flatMap(({ role, caughtUp, build }) =>
        role === "voter" && caughtUp ? (build?.stated ?? own) : [],
      ),
    ),
  )
}

/** Describes a configuration error of the replica that waiting cannot fix, if there is one. */
export function describeMisconfiguration(
  name: string,
  survey: GroupStatusSnapshot,
  { classes }: Deployment,
): string | undefined {
  const report = findReplicaReport(name, survey)
  if (report === undefined) return undefined
  const builds = activeBuildIdsOf(survey)
  if (report.mode.kind !== classes.mode.kind)
    return `replica ${name} runs in mode ${report.mode.kind}, but the manifest's actor classes declare mode ${classes.mode.kind}`
  if (builds.size > 0 && !builds.has(report.build))
    return `${name} runs build ${report.build} (Node ${report.engine}), but the group runs build ${[...builds].join(" and ")} (a build id identifies the code and the Node version)`
  return report.disk === undefined ? `${name} has no data directory` : undefined
}
