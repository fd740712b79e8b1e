import { truncateLog } from "@lockstep/nats"
import { findUnsavedPartitions, partitionReportIn, SnapshotFailed } from "@lockstep/runtime"
import type { PartitionAccess } from "../backup/download.ts"
import { downloadLatestSnapshot, erasedActorsIn } from "./erased-actors.ts"

/**
 * Removes the entries before `below`, unless they may be the only copy of an actor that earlier rules have erased. Then it
 * returns the reason.
 */
export async function truncateUnlessNeeded(
  access: PartitionAccess,
  below: number,
): Promise<string | undefined> {
  const obstacle = await findTruncationObstacle(access, below)
  if (obstacle === undefined) await truncateLog(access.connection, access.log, below)
  return obstacle
}

export async function findTruncationObstacle(
  access: PartitionAccess,
  below: number,
): Promise<string | undefined> {
  const remedy =
    "That ends once all voters run, and have saved what a rescue needs (docs/reference/erased-actors.md)"
  try {
    return (await hasUnsavedErasure(access, below))
      ? `it may have the only copy of an erased actor. ${remedy}`
      : undefined
  } catch (cause) {
    if (!(cause instanceof SnapshotFailed)) throw cause
    return `it needs a search for erased actors, but ${cause.message}. ${remedy}`
  }
}

async function hasUnsavedErasure(
  { connection, log, mode }: PartitionAccess,
  below: number,
): Promise<boolean> {
  const unsaved = await findUnsavedPartitions(connection, log, mode)
  if (unsaved.length === 0) return false
  const { collectGroupStatus } = await import("../readers/index.ts")
  const survey = await collectGroupStatus(connection, log)
  for (const partition of unsaved) {
    // A child's positions exceed its parent's.
    const informed = survey.replicas.filter(
      (one) => (partitionReportIn(one, partition)?.durable ?? 0) >= below,
    )
    if (informed.length < mode.quorum) throw new SnapshotFailed("too few replicas answer")
    for await (const record of downloadLatestSnapshot({
      connection,
      mode,
      survey,
      log: { ...log, partition },
    }))
      if (erasedActorsIn(record).length > 0) return true
  }
  return false
}
