import {
  CHANNEL_START,
  type ChannelPosition,
  formatAddress,
  isSamePosition,
  type PartitionAddress,
} from "@lockstep/replication"
import { compareRuns, type MessagingReport, type RunPage } from "@lockstep/runtime"

type Count =
  | "backlogBytes"
  | "inbox"
  | "timers"
  | "deadLetters"
  | "stalledChannels"
  | "openRuns"
  | "suspendedRuns"

/** The facts about a partition's outbox that a quorum of its replicas supports. */
export interface AgreedOutbox extends Required<
  Pick<MessagingReport, Count | "settings" | "classBacklogBytes" | "acceptsWorkflows">
> {
  readonly outbound: ReadonlyArray<{
    readonly to: PartitionAddress
    readonly trimmed: AgreedPosition
    readonly last: AgreedPosition
    readonly isStalled: boolean
  }>
  readonly inbound: ReadonlyArray<{ readonly from: PartitionAddress; readonly cursor: AgreedPosition }>
}

/** A position that a quorum has reached. Its hash and timestamp are certain only if `isExact` is true. */
export interface AgreedPosition extends ChannelPosition {
  /** Whether a quorum has reported this very position. That is rare while the position moves quickly. */
  readonly isExact: boolean
}

export const AGREED_START: AgreedPosition = { ...CHANNEL_START, isExact: true }

/**
 * Combines the reports of distinct voters. The settings need `quorum` equal reports. The figures of a busy group
 * differ between replicas, so each is the highest that `quorum` reports reach, which no faulty replica can inflate.
 */
export function agreeOnOutbox(
  reports: ReadonlyArray<MessagingReport>,
  quorum: number,
): AgreedOutbox | undefined {
  const settings = findEqual(
    reports.map((report) => report.settings),
    quorum,
  )
  if (settings === undefined) return undefined
  const reached = (values: ReadonlyArray<number>): number => values.toSorted((a, b) => b - a)[quorum - 1] ?? 0
  const countOf = (field: Count): number => reached(reports.map((report) => report[field] ?? 0))
  const listed = <Item>(
    itemsOf: (report: MessagingReport) => ReadonlyArray<Item>,
    keyOf: (item: Item) => string,
  ) => listedByQuorum(reports.map(itemsOf), keyOf, quorum)
  const positionOf = (positions: ReadonlyArray<ChannelPosition>): AgreedPosition => {
    const number = reached(positions.map((one) => one.number))
    const exact = findEqual(
      positions.filter((one) => one.number === number),
      quorum,
    )
    return exact === undefined ? { ...CHANNEL_START, number, isExact: false } : { ...exact, isExact: true }
  }
  const classes = listed(
    (report) => Object.entries(report.classBacklogBytes),
    ([type]) => type,
  )
  return {
    settings,
    backlogBytes: countOf("backlogBytes"),
    classBacklogBytes: Object.fromEntries(
      classes.map(({ first: [type], same }) => [type, reached(same.map(([, bytes]) => bytes))]),
    ),
    inbox: countOf("inbox"),
    timers: countOf("timers"),
    deadLetters: countOf("deadLetters"),
    acceptsWorkflows: reports.filter((report) => report.acceptsWorkflows === true).length >= quorum,
    openRuns: countOf("openRuns"),
    suspendedRuns: countOf("suspendedRuns"),
    stalledChannels: countOf("stalledChannels"),
    outbound: listed(
      (report) => report.outbound,
      ({ to }) => formatAddress(to),
    ).map(({ first, same }) => ({
      to: first.to,
      trimmed: positionOf(same.map(({ trimmed }) => trimmed)),
      last: positionOf(same.map(({ last }) => last)),
      isStalled: same.filter(({ isStalled }) => isStalled).length >= quorum,
    })),
    inbound: listed(
      (report) => report.inbound,
      ({ from }) => formatAddress(from),
    ).map(({ first, same }) => ({
      from: first.from,
      cursor: positionOf(same.map(({ cursor }) => cursor)),
    })),
  }
}

/** Returns the items whose key occurs in `quorum` lists. A list that repeats a key counts once. */
function listedByQuorum<Item>(
  lists: ReadonlyArray<ReadonlyArray<Item>>,
  keyOf: (item: Item) => string,
  quorum: number,
): ReadonlyArray<{ readonly first: Item; readonly same: ReadonlyArray<Item> }> {
  const all = lists.flatMap((list) => [...new Map(list.map((one) => [keyOf(one), one])).values()])
  return [...Map.groupBy(all, keyOf).values()].flatMap((same) =>
    same[0] !== undefined && same.length >= quorum ? [{ first: same[0], same }] : [],
  )
}

/** Returns the runs that `quorum` pages describe alike, because the pages of a busy partition are never equal. */
export function agreeOnRuns(pages: ReadonlyArray<RunPage>, quorum: number): RunPage | undefined {
  // A page that repeats a run counts once.
  const all = pages.flatMap((page) => [...new Map(page.runs.map((run) => [run.token, run])).values()])
  const runs = [...Map.groupBy(all, ({ token }) => token).values()]
    .flatMap((same) => findEqual(same, quorum) ?? [])
    .toSorted(compareRuns)
  const isLast = pages.filter((page) => page.isLast).length >= quorum
  return isLast || runs.length > 0 ? { runs, isLast } : undefined
}

/** Returns a value that occurs at least `quorum` times. */
export function findEqual<Value>(values: ReadonlyArray<Value>, quorum: number): Value | undefined {
  const alike = Map.groupBy(values, (value) => JSON.stringify(value))
  return [...alike.values()].find(({ length }) => length >= quorum)?.[0]
}

/** Like `isSamePosition`, but position 0 is the start of every history. */
export function isSamePlace(a: ChannelPosition, b: ChannelPosition): boolean {
  return a.number + b.number === 0 || isSamePosition(a, b)
}
