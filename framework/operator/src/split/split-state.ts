import { agreeOnItems, type PartitionReport, type ReplicaReport } from "@lockstep/runtime"

type AgreedSplit = Omit<NonNullable<PartitionReport["split"]>, "outboxRows"> & { readonly partition: number }

/** Returns the states of splits that a quorum of a group's replicas report for its partitions. */
export function agreedSplitsIn(all: Iterable<ReplicaReport>): ReadonlyArray<AgreedSplit> {
  const reports = new Map(Array.from(all, (report) => [report.replica, report]))
  return agreeOnItems(reports, quorumIn(reports.values()), {
    itemsOf: ({ partitions }): ReadonlyArray<AgreedSplit> =>
      partitions.flatMap(({ partition, split }) =>
        split === undefined ? [] : { partition, partitions: split.partitions, unsettled: split.unsettled },
      ),
    keyOf: (item) => JSON.stringify(item),
  }).map(({ first }) => first)
}

/**
 * Describes a split that an operator has begun and not settled, if the reports show one. Membership, builds, links and
 * backups must wait for its end. `published` is the number of partitions in the group's metadata.
 */
export function describeUnsettledSplit(
  reports: Iterable<ReplicaReport>,
  { group, published }: { readonly group: string; readonly published: number },
): { readonly group: string; readonly text: string; readonly holdsMessages: boolean } | undefined {
  const splits = agreedSplitsIn(reports)
  const count = Math.max(published, ...splits.map(({ partitions }) => partitions))
  const held = splits.find(({ unsettled }) => unsettled?.phase === "held")?.unsettled
  const found = held ?? splits.find(({ unsettled }) => unsettled !== undefined)?.unsettled
  const attempt = found ?? (count > published ? { group, to: count } : undefined)
  return (
    attempt && {
      group: attempt.group,
      text: `the split of group ${attempt.group} into ${attempt.to} partitions has not finished`,
      holdsMessages: held !== undefined || count > published,
    }
  )
}

/** Returns the number of equal reports that one correct replica is among. Most replicas state it truly. */
export function quorumIn(reports: Iterable<ReplicaReport>): number {
  const stated = Array.from(reports, ({ mode }) => (mode.decides === "votes" ? mode.quorum : 1))
  return stated.toSorted((a, b) => a - b)[Math.floor(stated.length / 2)] ?? 1
}
