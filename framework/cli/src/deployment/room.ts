import { GroupName, Partition } from "@lockstep/core"
import { type Connection, streamName } from "@lockstep/nats"
import { findRoomObstacle, type StreamChange } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import type { Manifest } from "../manifest/manifest.ts"

/** Throws a `Failure` if the servers lack the room for these changes, or the operator lacks a permission. */
export async function checkRoom(connection: Connection, changes: ReadonlyArray<StreamChange>): Promise<void> {
  const obstacle = await findRoomObstacle(connection, changes)
  if (obstacle !== undefined)
    throw new Failure(
      "refused",
      `${obstacle.problem}. Nothing was changed.`,
      `${obstacle.remedy}. Then run the same command again`,
    )
}

/** Returns the changes that give the group's first `count` logs the manifest's settings. */
export function reservationsOf({ group, log }: Manifest, count: number): ReadonlyArray<StreamChange> {
  return Array.from({ length: count }, (_, index) => ({
    _tag: "Reserve",
    stream: streamName(GroupName(group), Partition(index)),
    copies: log.copies,
    maxBytes: log.maxBytes,
  }))
}
