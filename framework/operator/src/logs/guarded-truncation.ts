import { SURGE_REPLICA } from "@lockstep/core"
import { ancestryOf, describeGroup, truncateLog } from "@lockstep/nats"
import { partitionReportIn, SnapshotFailed } from "@lockstep/runtime"
import type { PartitionAccess } from "../backup/download.ts"

/** The reason that a log keeps its entries. `isCertain` is false if the replicas could not be asked. */
export interface TruncationObstacle {
  readonly why: string
  readonly isCertain: boolean
}

/** Removes the entries before `below`, unless they may be the only copy of an actor that earlier rules have erased. */
export async function truncateUnlessNeeded(
  access: PartitionAccess,
  below: number,
): Promise<TruncationObstacle | undefined> {
  const obstacle = await findTruncationObstacle(access, below)
  if (obstacle === undefined) await truncateLog(access.connection, access.log, below)
  return obstacle
}

export function findTruncationObstacle(
  access: PartitionAccess,
  below: number,
): Promise<TruncationObstacle | undefined> {
  return findUnsavedErasure(access, below).catch((cause: unknown) => {
    if (!(cause instanceof SnapshotFailed)) throw cause
    return { why: `the search for erased actors has failed, because ${cause.message}`, isCertain: false }
  })
}

async function findUnsavedErasure(
  { connection, log, mode }: PartitionAccess,
  below: number,
): Promise<TruncationObstacle | undefined> {
  if (mode.traits.decides !== "votes") return undefined
  const group = await describeGroup(connection, log.group)
  if ((group.semantics ?? 0) >= 5) return undefined
  const readers = await import("../readers/index.ts")
  const survey = await readers.collectGroupStatus(connection, log)
  for (const heir of readers.votingPartitionsOf({ connection, mode, survey })) {
    const { partition } = heir.log
    if (!ancestryOf(group, partition).includes(log.partition)) continue
    // A child's positions exceed its parent's.
    const informed = survey.replicas.filter(
      (one) => (partitionReportIn(one, partition)?.applied ?? 0) >= below,
    )
    if (informed.length < mode.quorum) throw new SnapshotFailed("too few replicas answer")
    const savers = informed.filter(
      ({ replica, erasures }) => replica !== SURGE_REPLICA && erasures?.savedPartitions.includes(partition),
    )
    if (savers.length >= mode.quorum) continue
    for await (const record of readers.downloadLatestSnapshot(heir))
      if (readers.erasedActorsIn(record).length > 0) return { why: ONLY_COPY, isCertain: true }
  }
  return undefined
}

const ONLY_COPY =
  "it may have the only copy of an erased actor, until replicas of this version of Lockstep have copied it (docs/operating/erased-actors.md)"
