import { GroupName } from "@lockstep/core"
import { holdUncleanElections, type PartitionElection, uncleanElectionsOf } from "@lockstep/operator"
import type { GroupStatusSnapshot } from "@lockstep/operator/readers"
import { Failure, formatCountOf } from "@lockstep/operator/text"
import type { Deployment } from "../deployment/deployment.ts"
import type { ApplyStep } from "./step.ts"

/** Returns the step, if any, that replaces the last in-sync replicas of an asynchronous group's partitions. */
export function planUncleanElections(
  { connection, names: staying, timeoutMs: deadlineMs }: Deployment,
  { group, replicas, rosters }: GroupStatusSnapshot,
  { acceptLoss, dryRun }: { readonly acceptLoss: boolean; readonly dryRun: boolean },
): ReadonlyArray<ApplyStep> {
  const elections = uncleanElectionsOf(replicas, rosters, staying)
  if (elections.length === 0) return []
  const text = elections.map(describeElection).join("\n")
  if (!acceptLoss && !dryRun) {
    const gone = [...new Set(elections.flatMap((election) => election.gone))].join(", ")
    throw new Failure(
      "refused",
      `group ${group} has lost the last in-sync replica of ${formatCountOf(elections.length, "partition")}. Nothing was changed. To get a primary, it would have to:\n${text}`,
      `start ${gone} on the disk that it had, or run lockstep apply --accept-loss`,
    )
  }
  const run = (): Promise<void> =>
    holdUncleanElections(connection, { group: GroupName(group), rosters }, { staying, deadlineMs })
  return [{ text, run, isFirst: true }]
}

function describeElection(election: PartitionElection): string {
  const { partition, gone } = election
  if (election._tag === "Wait")
    return `wait for ${election.awaited.join(", ")}, elect the most advanced replica of partition ${partition}, and give up the writes that only ${gone.join(", ")} had`
  const { candidate, lossWindow } = election.offer
  return `elect ${candidate.replica} in partition ${partition}, and give up at most ${formatCountOf(lossWindow, "batch")} of writes that only ${gone.join(", ")} had`
}
