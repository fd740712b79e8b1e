import { GroupName, OPERATOR_SOURCE, Partition, CORE_ENTRIES } from "@lockstep/core"
import {
  append,
  checkSigningKey,
  type ConnectionOptions,
  describeGroup,
  LogUnavailable,
  openConnection,
} from "@lockstep/nats"

/** Options for {@link abandonBuild}. */
export interface AbandonBuildOptions extends Omit<ConnectionOptions, "name"> {
  /** Name of the replica group. Default: `"main"`. */
  readonly group?: string
  /** The partition whose replicas are waiting for the old build. Default: 0. */
  readonly partition?: number
  /**
   * Position of the last log entry for which the old build may have returned a result. Copy it from the
   * `waits` message in the status of the waiting replicas.
   */
  readonly through: number
}

/**
 * Lets a state machine group continue without its previous build. Use it only if that build is gone for good
 * and the waiting replicas report that too few of them can confirm its results. The new build then
 * re-executes the unconfirmed entries, and its results may differ from those that callers received. If
 * possible, follow their advice and start the old build instead: that loses nothing.
 *
 * Has no effect if `through` is not the position that the replicas report, for example because another
 * operator acted first or the old build is running again.
 *
 * Needs the operator's permission to publish on `cmd.<group>.<partition>.operator`. Rejects with
 * LogUnavailable, ServerTooOld or UnknownGroup.
 *
 * @example
 * ```ts
 * import { abandonBuild } from "lockstep/admin"
 *
 * await abandonBuild({ servers: "nats://127.0.0.1:4222", through: 8431 })
 * ```
 */
export async function abandonBuild(options: AbandonBuildOptions): Promise<void> {
  const group = GroupName(options.group ?? "main")
  const partition = Partition(options.partition ?? 0)
  const connection = await openConnection({ ...options, name: "lockstep-abandon-build" })
  try {
    const descriptor = await describeGroup(connection, group)
    checkSigningKey(connection.key, descriptor, "operator")
    const { partitions } = descriptor
    if (partition >= partitions)
      throw new TypeError(
        `Group ${group} has no partition ${partition}. Use a partition from 0 to ${partitions - 1}.`,
      )
    const result = await append(
      connection,
      { group, partition, writer: OPERATOR_SOURCE },
      CORE_ENTRIES.encode("AbandonBuild", { answered: options.through }),
    )
    if (result._tag !== "Appended")
      throw new LogUnavailable(
        connection.nats.getServer(),
        result.detail,
        "Call `abandonBuild()` again; repeating it is safe.",
        "The `abandonBuild()` request may or may not have been recorded in the log.",
      )
  } finally {
    await connection.close()
  }
}
