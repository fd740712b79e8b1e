import { setTimeout as sleep } from "node:timers/promises"
import { Partition, type Roster } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { PRIMARY_BACKUP_ENTRIES, planUncleanElection, type UncleanElectionPlan } from "@lockstep/replication"
import { ask, partitionReportIn, PEER_REPORT_TIMEOUT_MS, type ReplicaReport, STATUS } from "@lockstep/runtime"
import { appendAsOperator } from "../logs/log-padding.ts"
import { MoveRefused } from "./rebalance.ts"

export type PartitionElection = UncleanElectionPlan & { readonly partition: Partition }

interface UncleanElectionOptions {
  /** The replicas that the operator keeps. Any other counts as dead if it does not respond. */
  readonly staying: ReadonlyArray<string>
  readonly deadlineMs: number
  /** Default: all partitions. */
  readonly partition?: number | undefined
}

const POLL_MS = 200
/** The time for which a survey waits for removed replicas, once all others have answered. */
const GRACE_MS = 1000

/**
 * Gives a primary to each asynchronous partition whose in-sync replicas are gone, and gives up the writes that only
 * they held. Rejects with LogUnavailable, or with MoveRefused if a partition has none at the deadline.
 */
export async function holdUncleanElections(
  connection: Connection,
  { group, rosters }: Pick<GroupDescriptor, "group" | "rosters">,
  { staying, deadlineMs, partition }: UncleanElectionOptions,
): Promise<void> {
  for (const startMs = performance.now(); ; await sleep(POLL_MS)) {
    const reports = await ask(STATUS, { connection, group }, undefined, {
      timeoutMs: PEER_REPORT_TIMEOUT_MS,
      validate: (report) => (Array.isArray(report.partitions) ? report : undefined),
      isEnough: (answers) => staying.every((replica) => answers.has(replica)),
      graceMs: GRACE_MS,
    })
    const elections = uncleanElectionsOf([...reports.values()], rosters, staying).filter(
      (one) => one.partition === (partition ?? one.partition),
    )
    const [first] = elections
    if (first === undefined) return
    if (performance.now() - startMs > deadlineMs + GRACE_MS) throw refusalOf(first)
    for (const election of elections) {
      if (election._tag !== "Elect") continue
      const entry = PRIMARY_BACKUP_ENTRIES.encode("UncleanElection", election.offer)
      await appendAsOperator(connection, { group, partition: election.partition }, entry)
    }
  }
}

/** Returns the partitions that need an unclean election, judging by reports that the caller has collected. */
export function uncleanElectionsOf(
  reports: ReadonlyArray<Pick<ReplicaReport, "replica" | "partitions">>,
  rosters: ReadonlyArray<Roster>,
  staying: ReadonlyArray<string>,
): ReadonlyArray<PartitionElection> {
  return rosters.flatMap((roster, partition) => {
    const own = reports.flatMap((report) => {
      const status = partitionReportIn(report, partition)
      return status === undefined ? [] : [[report.replica, status] as const]
    })
    const plan = planUncleanElection(new Map(own), { roster, staying })
    return plan === undefined ? [] : { ...plan, partition: Partition(partition) }
  })
}

function refusalOf(election: PartitionElection): MoveRefused {
  const [replicas, why] =
    election._tag === "Wait"
      ? [
          election.awaited,
          "does not respond or is not ready, and may have later writes than the other replicas",
        ]
      : [election.gone, "does not respond, but still renews its lease"]
  return new MoveRefused(election.partition, new Map(replicas.map((replica) => [replica, why])))
}
