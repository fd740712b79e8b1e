import { GroupName } from "@lockstep/core"
import { type Connection, recordHostedClasses } from "@lockstep/nats"
import { agreeOnItems, type ReplicaReport } from "@lockstep/runtime"

/**
 * Records the classes that a quorum of a group's replicas host, because production's servers forbid the replicas to do
 * so. The record keeps other replicas from starting those classes in another group. Rejects with LogUnavailable.
 */
export function recordRunningClasses(
  connection: Connection,
  { group, quorum }: { readonly group: string; readonly quorum: number },
  reports: ReadonlyArray<Pick<ReplicaReport, "replica" | "shapes">>,
): Promise<void> {
  const byReplica = new Map(reports.map(({ replica, shapes }) => [replica, shapes.map(({ type }) => type)]))
  const hosted = agreeOnItems(byReplica, quorum, { itemsOf: (types) => types, keyOf: String })
  return recordHostedClasses(
    connection,
    GroupName(group),
    hosted.map(({ first }) => first),
  )
}
