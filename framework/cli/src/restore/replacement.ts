import { GroupName, Partition } from "@lockstep/core"
import {
  type Connection,
  deleteStream,
  describeGroup,
  GroupMismatch,
  LogUnavailable,
  streamName,
  UnknownGroup,
  UnsafeSetting,
  readPartitionCount,
  readStreamInfo,
} from "@lockstep/nats"
import { findLaggingServers } from "@lockstep/operator"
import { Failure } from "@lockstep/operator/text"
import { acceptedRisksOf } from "../manifest/existing-cluster.ts"
import type { Manifest } from "../manifest/manifest.ts"

/** Throws a `Failure` if the servers could not create the group's logs again, once they are deleted. */
export async function checkReplaceable(connection: Connection, manifest: Manifest): Promise<void> {
  const group = GroupName(manifest.group)
  const accept = ["single-copy-log", ...acceptedRisksOf(manifest)] as const
  await describeGroup(connection, group, { environment: "production", accept }).catch((cause: unknown) => {
    if (cause instanceof UnsafeSetting) throw refusal(cause.message, "lockstep doctor")
    // An interrupted restore has left some of the logs.
    if (!(cause instanceof UnknownGroup || cause instanceof GroupMismatch)) throw cause
  })
  const partitions = (await readPartitionCount(connection, group)) ?? 0
  if (partitions > manifest.partitions)
    throw refusal(
      `group ${group} has ${partitions} partitions on the servers, but the manifest gives it ${manifest.partitions}, so some of its logs would remain.`,
      `check that this is the right archive. To restore one from before a split, keep partitions: ${partitions} in the manifest`,
    )
  const down = await findLaggingServers(connection, streamName(group, Partition(0)))
  if (manifest.log.servers.length - down.length < manifest.log.copies && down.length > 0)
    throw refusal(
      `the new logs of group ${group} need ${manifest.log.copies} servers, but these are down or behind: ${down.join(", ")}.`,
      "bring the servers back, then run the same command again",
    )
}

/** Deletes the groups' logs, each group's first log first. Throws a `Failure` if the servers refuse from the start. */
export async function deleteLogs(connection: Connection, manifests: ReadonlyArray<Manifest>): Promise<void> {
  const names = manifests.flatMap(({ group, partitions }) =>
    Array.from({ length: partitions }, (_, index) => streamName(GroupName(group), Partition(index))),
  )
  // The manifest may have been raised since the servers got their permissions.
  const found = await Promise.all(names.map((name) => readStreamInfo(connection, name)))
  const streams = names.filter((_, index) => index === 0 || found[index] !== undefined)
  for (const stream of streams)
    await deleteStream(connection, stream).catch((cause: unknown) => {
      if (stream !== streams[0] || !(cause instanceof LogUnavailable && cause.isRefused)) throw cause
      throw new DeletionRefused(
        "refused",
        `${cause.detail}. The groups were not changed.`,
        "the permissions of earlier versions of Lockstep forbid that. Run lockstep render and reload the servers, or give their administrator the output of lockstep permissions",
      )
    })
}

/** The servers do not let the operator delete a log. */
export class DeletionRefused extends Failure {}

export function refusal(message: string, next: string): Failure {
  return new Failure("refused", `${message} Nothing was changed.`, next)
}
