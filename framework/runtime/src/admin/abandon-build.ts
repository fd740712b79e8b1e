import { encodeWaiver, GroupName, OPERATOR, Partition } from "@lockstep/core"
import {
  append,
  checkKey,
  type ConnectionOptions,
  describeGroup,
  LogUnavailable,
  openConnection,
} from "@lockstep/nats"

/** What is given up. */
export interface AbandonBuildOptions extends Omit<ConnectionOptions, "name"> {
  /** Default: `"main"`. */
  readonly group?: string
  /** Default: 0. */
  readonly partition?: number
  /** The last entry that may have been answered, as the replicas that wait say it. */
  readonly through: number
}

/**
 * Gives up the build that a group's log states, where no replica has it any more and the replicas that wait say that too few can vouch for what it answered. The
 * new build then executes those entries again, and may come to something else than callers were told. To start one more replica with the old build
 * loses nothing, and is the better way.
 *
 * Nothing changes where `through` is not what the replicas say: somebody else was quicker, or the old build is back.
 *
 * An operator does this, with the permission to publish on `cmd.<group>.<partition>.operator`. Rejects with LogUnavailable, ServerTooOld or UnknownGroup.
 */
export async function abandonBuild(options: AbandonBuildOptions): Promise<void> {
  const group = GroupName(options.group ?? "main")
  const partition = Partition(options.partition ?? 0)
  const connection = await openConnection({ ...options, name: "lockstep-abandon-build" })
  try {
    const descriptor = await describeGroup(connection, group)
    checkKey(connection.key, descriptor, "operator")
    const { partitions } = descriptor
    if (partition >= partitions)
      throw new TypeError(`group ${group} has no partition ${partition}: they are 0 to ${partitions - 1}`)
    const result = await append(
      connection,
      { group, partition, writer: OPERATOR },
      encodeWaiver(options.through),
    )
    if (result._tag !== "Appended")
      throw new LogUnavailable(
        connection.nats.getServer(),
        result.detail,
        "Say it again: twice is as good as once.",
      )
  } finally {
    await connection.close()
  }
}
