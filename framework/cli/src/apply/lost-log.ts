import { GroupName, Partition } from "@lockstep/core"
import { readStreamInfo, seedStreamName, streamName } from "@lockstep/nats"
import { requestReplicaReports } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { inspectSurvivors } from "../deployment/survivors.ts"
import type { Deployment } from "../deployment/deployment.ts"
import { canRecordGroups, isGroupRecorded } from "../deployment/missing-group.ts"

const ANSWER_TIMEOUT_MS = 1000

/**
 * Returns a sentence that shows that a group with missing logs has held data, or undefined if nothing does. A
 * log may also be missing because the group is new, or because its creation was interrupted.
 *
 * Silence proves nothing. So where no record of groups can be kept, every replica must answer, or this function
 * throws a `Failure`.
 */
export async function findEvidenceOfGroup({
  connection,
  manifest,
  names,
  timeoutMs,
}: Pick<Deployment, "connection" | "manifest" | "names" | "timeoutMs">): Promise<string | undefined> {
  const group = GroupName(manifest.group)
  const hasRecord = canRecordGroups(manifest)
  const partitions = Array.from({ length: manifest.partitions }, (_, index) => Partition(index))
  const [offers, reports, seeds, ...logs] = await Promise.all([
    inspectSurvivors(connection, manifest, hasRecord ? ANSWER_TIMEOUT_MS : timeoutMs),
    requestReplicaReports(connection, group, names, ANSWER_TIMEOUT_MS),
    readStreamInfo(connection, seedStreamName(group)),
    ...partitions.map((partition) => readStreamInfo(connection, streamName(group, partition))),
  ])
  const running = reports.replicas[0]?.replica ?? reports.tooOld?.[0]
  const [holder] = [...offers].find(([, offer]) => offer.partitions > 0) ?? []
  if (seeds !== undefined) return "A restore of the group has begun on these servers"
  if (running !== undefined) return `Replica ${running} is still running`
  if (holder !== undefined) return `Replica ${holder} holds data of the group`
  if (logs.some((log) => (log?.state.last_seq ?? 0) > 0)) return "Another log of the group holds entries"
  if (isGroupRecorded(manifest))
    return "The file groups.json beside the keys records that the group has existed"
  const silent = names.filter((name) => !offers.has(name))
  if (hasRecord || silent.length === 0) return undefined
  throw new Failure(
    "refused",
    `group ${group} is not on the NATS servers, and only its replicas can tell whether it has existed. No answer came from ${silent.join(", ")}. Nothing was changed.`,
    "start every replica, then run the same command again",
  )
}
