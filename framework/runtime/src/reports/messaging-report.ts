import type { ChannelPosition, MessagingView, PartitionAddress } from "@lockstep/replication"

/** The messages, timers and dead letters of one partition, as one replica has them. */
export interface MessagingReport {
  /** The part of the outbox that only operators change. */
  readonly settings: MessagingView["outbox"]["settings"] & {
    /** The pauses of backups. Absent if there are none. */
    readonly leases?: MessagingView["outbox"]["leases"] | undefined
  }
  /** The log position, or the number of the primary's record, that this report reflects. */
  readonly position: number
  /** The position up to which results may leave the replica. Absent while it may release none. */
  readonly committed: number | undefined
  /** The size of the undelivered messages and dead letters. */
  readonly backlogBytes: number
  /** The same, for each class that has a backlog. */
  readonly classBacklogBytes: Readonly<Record<string, number>>
  /** The number of messages that have arrived and wait to be executed. */
  readonly inbox: number
  /** The number of timers that are set, including those that expire idle actors. */
  readonly timers: number
  /** The number of dead letters. */
  readonly deadLetters: number
  /** Whether the partition accepts the calls of workflows. */
  readonly acceptsWorkflows: boolean
  /** Whether the rules of the active build take an operator's actions on runs. Only Lockstep 0.3.0 reads this. */
  readonly rescuesRuns: boolean
  /** The number of workflow runs that have not ended. */
  readonly openRuns: number
  /** The number of open runs that are suspended. */
  readonly suspendedRuns: number
  /** The number of messages and timers that the replica has executed since it started. */
  readonly executed: number
  /** The number of channels on which this partition sends, and that have stalled. */
  readonly stalledChannels: number
  /** The channels on which this partition sends. Stalled ones come first. */
  readonly outbound: ReadonlyArray<OutboundReport>
  /** The channels on which this partition has received. */
  readonly inbound: ReadonlyArray<InboundReport>
  /** The number of channels that the two lists omit, because the group has many partitions. */
  readonly omittedChannels: number
}

/** The sender's end of a channel. */
export interface OutboundReport {
  readonly to: PartitionAddress
  /** The last batch that the receiver has acknowledged. The sender keeps the later ones. */
  readonly trimmed: ChannelPosition
  /** The last batch that the sender has made. */
  readonly last: ChannelPosition
  /** Whether this replica has waited 30 s for progress. */
  readonly isStalled: boolean
}

/** The receiver's end of a channel. */
export interface InboundReport {
  readonly from: PartitionAddress
  /** The last batch that the receiver has accepted. */
  readonly cursor: ChannelPosition
}

/** The most channels in each direction that one status report lists, over all its partitions. */
export const REPORTED_CHANNELS_MAX = 256

/** Takes time proportional to the number of channels and classes, however many messages and timers wait. */
export function messagingReportOf(view: MessagingView, channelsMax: number): MessagingReport {
  const { outbox, relay, position, committed, executed } = view
  const outbound = Array.from(outbox.outbound.all(), ({ to, trimmed, last }): OutboundReport => {
    return { to, trimmed, last, isStalled: relay.isStalled(to) }
  }).toSorted((a, b) => Number(b.isStalled) - Number(a.isStalled))
  const { settings, leases } = outbox
  const inbound = [...outbox.inbound.all()]
  return {
    settings: leases.length === 0 ? settings : { ...settings, leases },
    position,
    committed,
    backlogBytes: outbox.backlog.bytes,
    classBacklogBytes: Object.fromEntries(outbox.backlog.classes),
    inbox: outbox.inboxSize,
    timers: outbox.timers.size,
    deadLetters: outbox.deadLetterCount,
    acceptsWorkflows: outbox.supportsWorkflows,
    rescuesRuns: outbox.rescuesRuns,
    openRuns: outbox.runs.openCount,
    suspendedRuns: outbox.runs.suspendedCount,
    executed,
    stalledChannels: outbound.filter(({ isStalled }) => isStalled).length,
    outbound: outbound.slice(0, channelsMax),
    inbound: inbound.slice(0, channelsMax),
    omittedChannels: Math.max(0, outbound.length - channelsMax) + Math.max(0, inbound.length - channelsMax),
  }
}
