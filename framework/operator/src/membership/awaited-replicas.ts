import type { GroupName, ReplicaId, Roster } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import { awaitedReplicas } from "@lockstep/replication"
import {
  ask,
  PEER_REPORT_TIMEOUT_MS,
  type ReplicaReport,
  STATUS,
  until,
  partitionReportIn,
} from "@lockstep/runtime"

const SURVEY_MS = 1000

/**
 * Returns, for each partition, the removed replicas for which the election of a primary still waits. Gives an
 * election that is under way time to end. Finds none if the operator may not ask for the replicas' status.
 */
export function findAwaitedReplicas(
  place: { readonly connection: Connection; readonly group: GroupName },
  rosters: ReadonlyArray<Roster>,
  voters: ReadonlyArray<ReplicaId>,
): Promise<ReadonlyArray<ReadonlyArray<ReplicaId>>> {
  const survey = async (): Promise<ReadonlyArray<ReadonlyArray<ReplicaId>>> => {
    const reports = await ask(STATUS, place, undefined, {
      timeoutMs: SURVEY_MS,
      validate: (report) => (Array.isArray(report.partitions) ? report : undefined),
      isEnough: (answers) => voters.every((voter) => answers.has(voter)),
    })
    return awaitedReplicasOf([...reports.values()], rosters)
  }
  return until(survey, {
    timeoutMs: PEER_REPORT_TIMEOUT_MS,
    intervalMs: 100,
    isDone: (awaited) => awaited.flat().length === 0,
  })
}

/** Like {@link findAwaitedReplicas}, but judges by reports that the caller has collected. */
export function awaitedReplicasOf(
  reports: ReadonlyArray<Pick<ReplicaReport, "partitions">>,
  rosters: ReadonlyArray<Roster>,
): ReadonlyArray<ReadonlyArray<ReplicaId>> {
  return rosters.map(({ voters }, partition) =>
    awaitedReplicas(
      reports.flatMap((report) => partitionReportIn(report, partition) ?? []),
      voters,
    ),
  )
}
