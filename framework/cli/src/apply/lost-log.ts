import { GroupName, Partition } from "@lockstep/core"
import { readStreamInfo, seedStreamName, streamName } from "@lockstep/nats"
import { inspectSurvivors } from "../restore/survivors.ts"
import { requestReplicaReports } from "../status/survey.ts"
import type { Deployment } from "./deployment.ts"
import { isGroupRecorded } from "./missing-group.ts"

const ANSWER_TIMEOUT_MS = 1000

/**
 * Returns a sentence that shows that a group with missing logs has held data, or undefined if nothing does. A
 * log may also be missing because the group is new, or because its creation was interrupted.
 */
export async function findEvidenceOfGroup({
  connection,
  manifest,
  names,
}: Deployment): Promise<string | undefined> {
  const group = GroupName(manifest.group)
  const partitions = Array.from({ length: manifest.partitions }, (_, index) => Partition(index))
  const [offers, reports, seeds, ...logs] = await Promise.all([
    inspectSurvivors(connection, manifest, ANSWER_TIMEOUT_MS),
    requestReplicaReports(connection, group, names, ANSWER_TIMEOUT_MS), // earlier releases answer only this
    readStreamInfo(connection, seedStreamName(group)),
    ...partitions.map((partition) => readStreamInfo(connection, streamName(group, partition))),
  ])
  const [running] = reports.replicas
  const [holder] = [...offers].find(([, offer]) => offer.partitions > 0) ?? []
  if (seeds !== undefined) return "A restore of the group has begun on these servers"
  if (running !== undefined) return `Replica ${running.replica} is still running`
  if (holder !== undefined) return `Replica ${holder} holds data of the group`
  if (logs.some((log) => (log?.state.last_seq ?? 0) > 0)) return "Another log of the group holds entries"
  return isGroupRecorded(manifest)
    ? "The file groups.json beside the keys records that the group has existed"
    : undefined
}
