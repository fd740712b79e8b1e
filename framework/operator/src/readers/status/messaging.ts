import { formatAddress } from "@lockstep/replication"
import { type ReplicaReport, partitionReportIn } from "@lockstep/runtime"
import { type AgreedOutbox, agreeOnOutbox } from "../outbox/agreement.ts"
import { formatBytes, formatCountOf } from "../../text/figures.ts"
import type { HealthProblem } from "./health.ts"
import type { GroupStatusSnapshot } from "./survey.ts"

/** One partition's messages, as a quorum of its voters or its primary reports them. */
export interface MessagingSummary extends Omit<AgreedOutbox, "outbound" | "inbound"> {
  readonly partition: number
  /** The receivers of stalled channels. The list may be incomplete in a group with many partitions. */
  readonly stalledTo: ReadonlyArray<string>
}

/** A backlog from this fraction of its limit is reported. */
const BACKLOG_WARNING = 0.75

/** Omits the partitions on which too few replicas have reported. */
export function summariseMessaging({
  replicas,
  rosters,
}: Pick<GroupStatusSnapshot, "replicas" | "rosters">): ReadonlyArray<MessagingSummary> {
  return rosters.flatMap(({ voters }, partition) => {
    const members = replicas.filter(({ replica }) => voters.some((voter) => voter === replica))
    const { decides, quorum } = commonModeOf(members)
    const reports = members
      .flatMap((report) => {
        const own = partitionReportIn(report, partition)
        return own ? { replica: report.replica, own } : []
      })
      .filter(({ own }) => own.halted === undefined && !own.onProbation && own.caughtUp)
      .filter(({ own }) => decides === "votes" || own.term?.isPrimary === true)
      .toSorted((a, b) => (b.own.term?.term ?? 0) - (a.own.term?.term ?? 0))
      .flatMap(({ replica, own }) => (own.messaging === undefined ? [] : [[replica, own.messaging] as const]))
    const agreed = agreeOnOutbox(new Map(decides === "votes" ? reports : reports.slice(0, 1)), quorum)
    if (agreed === undefined) return []
    const { outbound, inbound: _, ...figures } = agreed
    const stalledTo = outbound.filter(({ isStalled }) => isStalled).map(({ to }) => formatAddress(to))
    return [{ partition, ...figures, stalledTo }]
  })
}

/** Returns the mode that most replicas report. In a tie, it is the one that believes fewer of them. */
function commonModeOf(
  replicas: ReadonlyArray<ReplicaReport>,
): Pick<ReplicaReport["mode"], "decides" | "quorum"> {
  const modes = replicas.map(({ mode: { decides, quorum } }) => ({
    decides,
    quorum: decides === "votes" ? quorum : 1,
  }))
  const [most] = [...Map.groupBy(modes, (mode) => JSON.stringify(mode)).values()].toSorted(
    (a, b) => b.length - a.length || (b[0]?.quorum ?? 0) - (a[0]?.quorum ?? 0),
  )
  return most?.[0] ?? { decides: "votes", quorum: 1 }
}

/** Dead letters are no problem of the group's health: the channels go on. */
export function messagingProblemsOf(outbox: MessagingSummary): ReadonlyArray<HealthProblem> {
  const stall = describeStall(outbox)
  return [
    ...(stall === undefined ? [] : [`${stall}; lockstep channels shows why`]),
    ...(outbox.settings.isPaused
      ? ["incoming channels are paused; lockstep channels resume opens them"]
      : []),
    ...fullLimitsOf(outbox),
  ].map((text) => ({ health: "degraded", text }))
}

export function describeStall({
  partition,
  stalledChannels,
  stalledTo,
}: MessagingSummary): string | undefined {
  if (stalledChannels === 0) return undefined
  const names =
    stalledTo.slice(0, 3).join(", ") + (stalledChannels > Math.min(3, stalledTo.length) ? ", …" : "")
  return `partition ${partition} has ${formatCountOf(stalledChannels, "stalled channel")}${stalledTo.length > 0 ? `, to ${names}` : ""}`
}

/** Describes each backlog that is near its limit, or beyond it. */
export function fullLimitsOf({
  partition,
  settings: { limits },
  backlogBytes,
  classBacklogBytes,
}: MessagingSummary): ReadonlyArray<string> {
  const all = [
    {
      of: `partition ${partition}`,
      bytes: backlogBytes,
      limit: limits.partitionBacklogBytes,
      effect: "the classes over their own limit wait, or lose the messages that they multiply",
    },
    ...Object.entries(classBacklogBytes).map(([type, bytes]) => ({
      of: `${type} in partition ${partition}`,
      bytes,
      limit: limits.classBacklogBytes,
      effect: "callers' commands are refused",
    })),
  ]
  return all
    .filter(({ bytes, limit }) => bytes >= BACKLOG_WARNING * limit)
    .map(
      ({ of, bytes, limit, effect }) =>
        `the backlog of ${of} is ${formatBytes(bytes)} of ${formatBytes(limit)}${bytes >= limit ? ", so" : "; at the limit,"} ${effect}`,
    )
}
