import type { PartitionReport, ReplicaReport } from "@lockstep/runtime"
import type { GroupOverview } from "./observer.ts"
import type { ReplicaReportWithClockSkew } from "./survey.ts"
import { compareNames, formatBytes, formatCount, UNKNOWN_CELL } from "../../text/figures.ts"
import { notServingReasonOf } from "./health.ts"
import { fullLimitsOf } from "./messaging.ts"

/** A table that both the terminal output and the console display. */
export interface StatusTable {
  readonly title: string
  readonly columns: ReadonlyArray<string>
  readonly rows: ReadonlyArray<ReadonlyArray<TableCell>>
  /** Text to show if there are no rows. */
  readonly empty: string
}

export type TableCell = string | { readonly text: string; readonly tone: "good" | "bad" | "code" }

export function statusTablesOf(overview: GroupOverview): ReadonlyArray<StatusTable> {
  const doVote = overview.dissents !== undefined || overview.replicas[0]?.mode.decides === "votes"
  return [
    replicaTable(overview),
    logTable(overview),
    ...messageTables(overview),
    ...runTables(overview),
    ...rateLimitTables(overview),
    ...(doVote ? [dissentTable(overview)] : []),
  ]
}

/** Returns the summary figures shown above the tables. */
export function summaryFiguresOf({
  replicas,
  silent,
  callsPerSecond,
}: GroupOverview): ReadonlyArray<readonly [name: string, value: string]> {
  return [
    ["Mode", replicas[0]?.mode.kind ?? UNKNOWN_CELL],
    ["Replicas responding", `${replicas.length} of ${replicas.length + silent.length}`],
    ["Calls per second", formatCount(callsPerSecond)],
  ]
}

export function cellTextOf(cell: TableCell = ""): string {
  return typeof cell === "string" ? cell : cell.text
}

function replicaTable(overview: GroupOverview): StatusTable {
  const columns = ["Replica", "Partition", "Role", "State", "Position", "Lag", "Actors", "Build", "Disk free"]
  const replied = overview.replicas.flatMap((replica) =>
    replica.partitions.map((report): ReadonlyArray<TableCell> => {
      const reason = notServingReasonOf(report)
      return [
        replica.replica,
        String(report.partition),
        roleOf(replica, report),
        { text: reason ?? "ready", tone: reason === undefined ? "good" : "bad" },
        formatCount(report.term?.committed ?? report.applied),
        formatCount(lagOf(overview, replica, report)),
        formatCount(report.actors),
        { text: replica.build, tone: "code" },
        replica.disk === undefined ? UNKNOWN_CELL : formatBytes(replica.disk.freeBytes),
      ]
    }),
  )
  const silent = overview.silent.map((name) =>
    columns
      .map((column): TableCell => (column === "State" ? { text: "no reply", tone: "bad" } : UNKNOWN_CELL))
      .with(0, name),
  )
  const rows = [...replied, ...silent].toSorted(([a], [b]) => compareNames(cellTextOf(a), cellTextOf(b)))
  return { title: "Replicas", columns, rows, empty: "No replica responds." }
}

function roleOf({ replica, mode }: ReplicaReportWithClockSkew, { role, term }: PartitionReport): string {
  if (role !== "voter") return role
  if (term === undefined) return mode.decides === "votes" ? "voter" : "member"
  if (term.primary === replica) return "primary"
  return term.inSync.some((name) => name === replica) ? "backup" : "backup, not in sync"
}

/** Returns how many positions a replica is behind, or undefined in modes without a shared order. */
function lagOf(
  { logs, replicas }: GroupOverview,
  { mode }: ReplicaReportWithClockSkew,
  { partition, applied, term }: PartitionReport,
): number | undefined {
  if (term !== undefined)
    return (
      Math.max(...replicas.map(({ partitions }) => partitions[partition]?.term?.committed ?? 0)) -
      term.committed
    )
  const log = mode.usesLog ? logs[partition] : undefined
  return log && Math.max(0, log.lastSeq - applied)
}

function logTable({ logs }: GroupOverview): StatusTable {
  const rows = logs.map(
    ({ partition, lastSeq, bytes, bytesMax, copies, copiesWanted }): ReadonlyArray<TableCell> => {
      const current = copies.filter(({ isCurrent }) => isCurrent).length
      const behind = copies.flatMap(({ server, isCurrent }) => (isCurrent ? [] : `, not ${server}`)).join("")
      return [
        String(partition),
        formatCount(lastSeq),
        Number.isFinite(bytesMax) ? `${formatBytes(bytes)} of ${formatBytes(bytesMax)}` : formatBytes(bytes),
        copies.find(({ isLeader }) => isLeader)?.server ?? UNKNOWN_CELL,
        { text: `${current} of ${copiesWanted}${behind}`, tone: current < copiesWanted ? "bad" : "good" },
      ]
    },
  )
  return {
    title: "Logs",
    columns: ["Log", "Last entry", "Used", "Leader", "Current copies"],
    rows,
    empty: "The log cannot be read.",
  }
}

function messageTables({ messaging = [] }: GroupOverview): ReadonlyArray<StatusTable> {
  const rows = messaging.map((outbox): ReadonlyArray<TableCell> => {
    const { partition, backlogBytes, inbox, timers, deadLetters, stalledChannels, settings } = outbox
    const troubles = [
      ...(stalledChannels > 0 ? [`${formatCount(stalledChannels)} stalled`] : []),
      ...(settings.isPaused ? ["paused"] : settings.leases ? ["paused by a backup"] : []),
    ]
    const backlog = formatBytes(backlogBytes)
    return [
      String(partition),
      fullLimitsOf(outbox).length > 0 ? { text: backlog, tone: "bad" } : backlog,
      formatCount(inbox),
      formatCount(timers),
      deadLetters > 0 ? { text: formatCount(deadLetters), tone: "bad" } : "0",
      troubles.length > 0 ? { text: troubles.join(", "), tone: "bad" } : { text: "open", tone: "good" },
      settings.links.map(({ group }) => group).join(", ") || UNKNOWN_CELL,
    ]
  })
  const columns = ["Partition", "Backlog", "Inbox", "Timers", "Dead letters", "Channels", "Linked groups"]
  return rows.length === 0 ? [] : [{ title: "Messages", columns, rows, empty: "" }]
}

function runTables({ messaging = [] }: GroupOverview): ReadonlyArray<StatusTable> {
  if (!messaging.some(({ openRuns }) => openRuns > 0)) return []
  const rows = messaging.map(({ partition, openRuns, suspendedRuns }): ReadonlyArray<TableCell> => [
    String(partition),
    formatCount(openRuns),
    suspendedRuns > 0 ? { text: formatCount(suspendedRuns), tone: "bad" } : "0",
  ])
  return [{ title: "Runs", columns: ["Partition", "Open runs", "Suspended runs"], rows, empty: "" }]
}

function rateLimitTables({ replicas }: GroupOverview): ReadonlyArray<StatusTable> {
  const rows = rateLimitRowsOf(replicas).map(({ caller, perSecond, burst, throttled }) => [
    caller,
    formatCount(perSecond),
    formatCount(burst),
    formatCount(throttled),
  ])
  const columns = ["Caller", "Calls per second", "Burst", "Refused"]
  return rows.length === 0 ? [] : [{ title: "Rate limits", columns, rows, empty: "" }]
}

function dissentTable({ dissents, replicas: [first] }: GroupOverview): StatusTable {
  const rows = (dissents ?? []).flatMap(({ partition, seq, call = UNKNOWN_CELL, answers }) => {
    const [most = 0, next = 0] = answers.map(({ replicas }) => replicas.length)
    const isDecided = most > next && most >= (first?.mode.quorum ?? 1)
    return answers.map(({ replicas, text }, place): ReadonlyArray<TableCell> => [
      `${formatCount(seq)} of partition ${partition}`,
      { text: call, tone: "code" },
      replicas.join(", "),
      isDecided && place === 0
        ? { text: "majority", tone: "good" }
        : { text: isDecided ? "dissent" : "no majority", tone: "bad" },
      { text, tone: "code" },
    ])
  })
  const empty =
    dissents === undefined
      ? "Dissenting votes (results that differ between replicas) cannot be shown: this command's NATS key has no permission to subscribe to the replicas' votes."
      : "No dissenting votes (results that differ between replicas) were seen while this command ran."
  return { title: "Dissents", columns: ["Entry", "Call", "Replicas", "Vote", "Answer"], rows, empty }
}

/** One caller's rate limit in a group, and the number of its calls that the replicas have refused. */
interface RateLimitRow {
  readonly caller: string
  readonly perSecond: number
  readonly burst: number
  readonly throttled: number
}

/** Combines the rate limits that a group's replicas report. Replicas that disagree give a caller two rows. */
function rateLimitRowsOf(replicas: ReadonlyArray<ReplicaReport>): ReadonlyArray<RateLimitRow> {
  const reported = replicas.flatMap(({ partitions }) =>
    partitions.flatMap(({ partition, rateLimits = [] }) => rateLimits.map((one) => ({ ...one, partition }))),
  )
  // Every replica of a state machine refuses the same calls.
  const combine = replicas[0]?.mode.decides === "votes" ? Math.max : sum
  const alike = Map.groupBy(reported, ({ caller, perSecond, burst }) => `${caller} ${perSecond} ${burst}`)
  return [...alike.values()].flatMap((reports) => {
    const partitions = [...Map.groupBy(reports, ({ partition }) => partition).values()]
    const throttled = sum(...partitions.map((some) => combine(...some.map((one) => one.throttled))))
    return reports
      .slice(0, 1)
      .map(({ caller, perSecond, burst }) => ({ caller, perSecond, burst, throttled }))
  })
}

function sum(...numbers: ReadonlyArray<number>): number {
  return numbers.reduce((total, number) => total + number, 0)
}
