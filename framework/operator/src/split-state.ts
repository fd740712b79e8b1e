import type { Connection, GroupDescriptor } from "@lockstep/nats"
import {
  agreeOnItems,
  ask,
  type PartitionReport,
  type ReplicaReport,
  SURVEY,
  TOO_OLD,
} from "@lockstep/runtime"
import { sortOutTooOld } from "./too-old.ts"

/**
 * A split of the group, or of a linked group, is running or was interrupted.
 *
 * Effect: Nothing was changed.
 *
 * Remedy: Wait for the split to end. If it was interrupted, repeat `lockstep apply` or `splitGroup()`.
 */
export class SplitPending extends Error {
  readonly _tag = "SplitPending"
  override readonly name = "SplitPending"

  constructor({ group, to }: Pick<UnsettledSplit, "group" | "to">) {
    super(
      `The split of group ${group} into ${to} partitions has not finished. Nothing was changed. Wait for it, or repeat it if it was interrupted.`,
    )
  }
}

/** A split that an operator has begun and not settled. */
export interface UnsettledSplit {
  /** The group that splits, which may be a linked one. */
  readonly group: string
  readonly to: number
  /** Whether messages, subscribers or new callers wait. Otherwise only the cleanup is missing. */
  readonly isBlocking: boolean
  /** The group's number of partitions, if it has divided and its metadata still has the old one. */
  readonly unpublishedPartitions: number | undefined
  readonly found: string
  readonly remedy: string
}

type AgreedSplit = Omit<NonNullable<PartitionReport["split"]>, "outbox">

const REPORT_TIMEOUT_MS = 1000

/**
 * Returns, for each partition, the latest state of splits that a quorum reports. Replicas that lag may be a quorum too,
 * and a single backup always is one.
 */
export function agreedSplitsIn(all: Iterable<ReplicaReport>): ReadonlyArray<AgreedSplit> {
  const reports = new Map(Array.from(all, (report) => [report.replica, report]))
  const quorum = quorumIn(reports.values())
  const agreed = agreeOnItems(reports, quorum, {
    itemsOf: ({ partitions }) => partitions.filter(({ split }) => split !== undefined),
    keyOf: ({ partition, split }) => JSON.stringify([partition, split?.partitions, split?.unsettled]),
  }).map(({ first, replicas }) => {
    const positions = Array.from(replicas.values(), positionOf).toSorted((a, b) => b - a)
    return { first, position: positions[quorum - 1] ?? 0 } // a faulty replica may overstate its own
  })
  const oldestFirst = agreed.toSorted((a, b) => a.position - b.position)
  const latest = new Map(oldestFirst.map(({ first }) => [first.partition, first.split]))
  return [...latest.values()].filter((split) => split !== undefined)
}

function positionOf({ applied, term }: PartitionReport): number {
  return term?.leased === true ? Number.MAX_SAFE_INTEGER : (term?.committed ?? applied)
}

/** `rosters` are those of the partitions in the group's metadata. */
export function unsettledSplitOf({
  group: own,
  rosters,
  replicas,
}: {
  readonly group: string
  readonly rosters: ReadonlyArray<unknown>
  readonly replicas: Iterable<ReplicaReport>
}): UnsettledSplit | undefined {
  const splits = agreedSplitsIn(replicas)
  const count = Math.max(rosters.length, ...splits.map(({ partitions }) => partitions))
  const held = splits.find(({ unsettled }) => unsettled?.phase === "held")?.unsettled
  const unpublished = count > rosters.length ? { group: own, to: count } : undefined
  const attempt = held ?? unpublished ?? splits.find(({ unsettled }) => unsettled !== undefined)?.unsettled
  if (attempt === undefined) return undefined
  const [{ group, to }, isBlocking] = [attempt, (held ?? unpublished) !== undefined]
  return {
    group,
    to,
    isBlocking,
    unpublishedPartitions: unpublished?.to,
    found: `the split of group ${group} into ${to} partitions has not finished${isBlocking ? ", so messages and subscribers may wait" : ""}`,
    remedy: "run lockstep apply, unless it is still running",
  }
}

/** Asks the group's replicas. An operator that may not ask them gets no reports. */
export async function askVoters(
  connection: Connection,
  { group, rosters }: GroupDescriptor,
): Promise<Pick<GroupDescriptor, "group" | "rosters"> & ReturnType<typeof sortOutTooOld<ReplicaReport>>> {
  const reports = await ask(SURVEY, { connection, group }, undefined, {
    timeoutMs: REPORT_TIMEOUT_MS,
    validate: (report) =>
      report === TOO_OLD || (Array.isArray(report.partitions) && report.mode.kind !== "")
        ? report
        : undefined,
    isEnough: (answers) => rosters.every(({ voters }) => voters.every((voter) => answers.has(voter))),
  })
  return { group, rosters, ...sortOutTooOld(reports) }
}

/** Returns the number of equal reports that one correct replica is among. Most replicas state it truly. */
export function quorumIn(reports: Iterable<ReplicaReport>): number {
  const stated = Array.from(reports, ({ mode }) => (mode.decides === "votes" ? mode.quorum : 1))
  return stated.toSorted((a, b) => a - b)[Math.floor(stated.length / 2)] ?? 1
}
