import {
  CHANNEL_START,
  type ChannelPosition,
  formatAddress,
  isSamePosition,
  type PartitionAddress,
} from "@lockstep/replication"
import {
  agree,
  agreeOnItems,
  compareRuns,
  mapAnswers,
  type MessagingReport,
  type RunPage,
  type RunReport,
} from "@lockstep/runtime"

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
  reports: ReadonlyMap<string, MessagingReport>,
  quorum: number,
): AgreedOutbox | undefined {
  const settings = agree(
    mapAnswers(reports, (report) => report.settings),
    quorum,
  )
  if (settings === undefined) return undefined
  const reached = <Item>(items: ReadonlyMap<string, Item>, figureOf: (item: Item) => number): number =>
    Array.from(items.values(), figureOf).toSorted((a, b) => b - a)[quorum - 1] ?? 0
  const countOf = (field: Count): number => reached(reports, (report) => report[field] ?? 0)
  const positionOf = <Item>(
    items: ReadonlyMap<string, Item>,
    of: (item: Item) => ChannelPosition,
  ): AgreedPosition => {
    const number = reached(items, (item) => of(item).number)
    const exact = agree(
      mapAnswers(items, (item) => (of(item).number === number ? of(item) : undefined)),
      quorum,
    )
    return exact === undefined ? { ...CHANNEL_START, number, isExact: false } : { ...exact, isExact: true }
  }
  const classes = agreeOnItems(reports, quorum, {
    itemsOf: (report) => Object.entries(report.classBacklogBytes),
    keyOf: ([type]) => type,
  })
  const outbound = agreeOnItems(reports, quorum, {
    itemsOf: (report) => report.outbound,
    keyOf: ({ to }) => formatAddress(to),
  })
  const inbound = agreeOnItems(reports, quorum, {
    itemsOf: (report) => report.inbound,
    keyOf: ({ from }) => formatAddress(from),
  })
  return {
    settings,
    backlogBytes: countOf("backlogBytes"),
    classBacklogBytes: Object.fromEntries(
      classes.map(({ first: [type], replicas }) => [type, reached(replicas, ([, bytes]) => bytes)]),
    ),
    inbox: countOf("inbox"),
    timers: countOf("timers"),
    deadLetters: countOf("deadLetters"),
    acceptsWorkflows: isAffirmed(reports, quorum, (report) => report.acceptsWorkflows),
    openRuns: countOf("openRuns"),
    suspendedRuns: countOf("suspendedRuns"),
    stalledChannels: countOf("stalledChannels"),
    outbound: outbound.map(({ first, replicas }) => ({
      to: first.to,
      trimmed: positionOf(replicas, ({ trimmed }) => trimmed),
      last: positionOf(replicas, ({ last }) => last),
      isStalled: isAffirmed(replicas, quorum, ({ isStalled }) => isStalled),
    })),
    inbound: inbound.map(({ first, replicas }) => ({
      from: first.from,
      cursor: positionOf(replicas, ({ cursor }) => cursor),
    })),
  }
}

/**
 * Code that is not deterministic passes other arguments in each replay, and a stack has its replica's paths. The agreed
 * report lacks them if they differ.
 */
export function agreeOnRun(
  reports: ReadonlyMap<string, RunReport | null>,
  quorum: number,
): RunReport | null | undefined {
  return (
    agree(reports, quorum) ??
    agree(
      mapAnswers(reports, (report) => report && withoutLocalDetails(report)),
      quorum,
    )
  )
}

function withoutLocalDetails({ stack: _stack, ...report }: RunReport): RunReport {
  return { ...report, steps: report.steps.map(({ mismatchedArgs: _args, ...step }) => step) }
}

/** Returns the runs that `quorum` pages describe alike, because the pages of a busy partition are never equal. */
export function agreeOnRuns(pages: ReadonlyMap<string, RunPage>, quorum: number): RunPage | undefined {
  const runs = agreeOnItems(pages, quorum, { itemsOf: (page) => page.runs, keyOf: ({ token }) => token })
    .flatMap(({ replicas }) => agree(replicas, quorum) ?? [])
    .toSorted(compareRuns)
  const isLast = isAffirmed(pages, quorum, (page) => page.isLast)
  return isLast || runs.length > 0 ? { runs, isLast } : undefined
}

function isAffirmed<Answer>(
  answers: ReadonlyMap<string, Answer>,
  quorum: number,
  isTrue: (answer: Answer) => boolean,
): boolean {
  return [...answers.values()].filter(isTrue).length >= quorum
}

/** Like `isSamePosition`, but position 0 is the start of every history. */
export function isSamePlace(a: ChannelPosition, b: ChannelPosition): boolean {
  return a.number + b.number === 0 || isSamePosition(a, b)
}
