import { GroupName, Partition, type Roster, SURGE_REPLICA } from "@lockstep/core"
import {
  type Connection,
  describeGroup,
  type GroupDescriptor,
  seedStreamName,
  streamName,
  tryLockStream,
} from "@lockstep/nats"
import { type ReplicaReport, until } from "@lockstep/runtime"
import { askVoters, SplitPending, unsettledSplitOf } from "./split-state.ts"
import { describeTooOld } from "./too-old.ts"

/**
 * This table lists the operations that each activity must wait for. An activity may run beside any operation that its
 * row omits. A restore that has deleted a group's logs needs no entry, because other commands find the group missing.
 *
 * The table gives early refusals with a remedy. Safety does not rest on it: an operation may begin after the check.
 */
const AWAITED = {
  /** The commands for actors, runs, channels and dead letters that ask only the partitions in the metadata. */
  inspection: ["division"],
  /** A backup, an export, a query or a rescue. */
  snapshot: ["split"],
  compaction: ["split"],
  /** A change of the voters, the links or the schema. */
  reconfiguration: ["split"],
  split: ["pause", "surgeMember"],
  apply: ["surge"],
  upgrade: ["split"],
  rollout: ["surge"],
  /** An interrupted operation never blocks a restore, which may be the only way out of it. */
  restore: ["surge", "placing", "restoring"],
  startEmpty: ["restoring"],
} as const satisfies Record<string, ReadonlyArray<keyof typeof REPORTED | LockedOperation>>

export type Activity = keyof typeof AWAITED

/** An operation that is running or was interrupted, and the way to end it. */
export interface UnfinishedOperation {
  readonly found: string
  readonly remedy: string
}

interface ReportedGroup {
  readonly group: string
  readonly rosters: ReadonlyArray<Roster>
  readonly replicas: ReadonlyArray<ReplicaReport>
  readonly tooOld?: ReadonlyArray<string>
}

/** `names` are the manifest's replicas. They tell an upgrade's temporary voter from a replica named `surge`. */
type Detector = (group: ReportedGroup, names?: ReadonlyArray<string>) => UnfinishedOperation | undefined

/** The operations that show in the replicas' reports. */
const REPORTED = {
  split: unsettledSplitOf,
  division(group) {
    const split = unsettledSplitOf(group)
    return split?.unpublishedPartitions === undefined ? undefined : split
  },
  pause: ({ group, replicas }) =>
    replicas
      .flatMap(({ partitions }) => partitions)
      .some(({ messaging }) => messaging?.settings.isPaused || messaging?.settings.leases !== undefined)
      ? {
          found: `the channels of group ${group} are paused`,
          remedy: "wait for the backup to end, or run lockstep channels resume",
        }
      : undefined,
  surge: ({ replicas }, names) =>
    replicas.some(({ replica }) => isSurge(replica, names))
      ? {
          found: `lockstep upgrade is running: its temporary voter, ${SURGE_REPLICA}, responds`,
          remedy: "wait for the upgrade to end, or interrupt it",
        }
      : undefined,
  surgeMember: ({ rosters }, names) =>
    rosters.some(({ voters }) => voters.some((voter) => isSurge(voter, names)))
      ? {
          found: `an upgrade has not finished: its temporary voter, ${SURGE_REPLICA}, is still a member`,
          remedy: "run lockstep upgrade",
        }
      : undefined,
} as const satisfies Record<string, Detector>

/** The operations that hold a lock while their process runs. */
const LOCKED = {
  placing: {
    lockOf: (group: GroupName) => ({ stream: streamName(group, Partition(0)), name: "lockstep-place" }),
    found: "a split or a move",
  },
  restoring: {
    lockOf: (group: GroupName) => ({ stream: seedStreamName(group), name: "lockstep-restore" }),
    found: "a restore",
  },
} as const

type LockedOperation = keyof typeof LOCKED

/** The servers need a moment to notice that a lock's holder has gone. */
const LOCK_WAIT = { timeoutMs: 3000, intervalMs: 200 }

/**
 * Returns an operation that the activity must wait for, as far as the replicas' reports show it. A replica that is too old
 * blocks every activity, because it would act on some requests while it counts as silent.
 */
export function blockerIn(
  group: ReportedGroup,
  activity: Activity,
  names?: ReadonlyArray<string>,
): UnfinishedOperation | undefined {
  const detectors: ReadonlyArray<Detector> = AWAITED[activity].flatMap((one) =>
    isLocked(one) ? [] : REPORTED[one],
  )
  return [describeTooOld, ...detectors]
    .map((detect) => detect(group, names))
    .find((found) => found !== undefined)
}

/**
 * Asks the servers and the replicas for an operation that the activity must wait for. An unreachable group has none,
 * because the activity reports that problem itself.
 */
export async function findBlocker(
  { connection, group: name }: { readonly connection: Connection; readonly group: string },
  activity: Activity,
  names?: ReadonlyArray<string>,
): Promise<UnfinishedOperation | undefined> {
  const group = GroupName(name)
  for (const operation of AWAITED[activity].filter(isLocked)) {
    using lock = await lockOperation(connection, group, operation)
    const found = `${LOCKED[operation].found} of group ${group} is running`
    if (lock === undefined) return { found, remedy: "wait for its end, or interrupt it" }
  }
  const descriptor = await describeGroup(connection, group).catch(() => undefined)
  return descriptor && blockerIn(await askVoters(connection, descriptor), activity, names)
}

/** Rejects with SplitPending unless the group's voters, links and schema may change. */
export async function checkReconfigurable(
  connection: Connection,
  descriptor: GroupDescriptor,
): Promise<void> {
  const reported = await askVoters(connection, descriptor)
  const split = blockerIn(reported, "reconfiguration") && unsettledSplitOf(reported)
  if (split !== undefined) throw new SplitPending(split)
}

/** Marks an operation as running until disposal. Returns undefined if another process has done so. */
export function lockOperation(
  connection: Connection,
  group: GroupName,
  operation: LockedOperation,
): Promise<Disposable | undefined> {
  const unlocked = { [Symbol.dispose]: () => undefined } // the stream is missing, or the operation waits for it
  return until(
    () => tryLockStream(connection, LOCKED[operation].lockOf(group)).catch(() => unlocked),
    LOCK_WAIT,
  )
}

function isLocked(operation: string): operation is LockedOperation {
  return operation in LOCKED
}

function isSurge(replica: string, names: ReadonlyArray<string> | undefined): boolean {
  return replica === SURGE_REPLICA && names?.includes(replica) === false
}
