import { type PartitionReport, type ReplicaReport, partitionReportIn } from "@lockstep/runtime"
import type { GroupOverview } from "./observer.ts"
import type { ReplicaReportWithClockSkew } from "./survey.ts"
import {
  compareNames,
  formatBytes,
  formatCount,
  UNKNOWN_CELL,
  formatPercent,
  formatRanges,
  sumOf,
} from "../../text/figures.ts"
import { notServingReasonOf, LOG_USED_WARNING, partitionProblems, voterReportsOf } from "./health.ts"
import { fullLimitsOf } from "./messaging.ts"
import { formatSpread, partitionsOfVoter, placementProblemsOf } from "./placement.ts"

/** A table that both the terminal output and the console display. */
export interface StatusTable {
  readonly title: string
  readonly columns: ReadonlyArray<string>
  readonly rows: ReadonlyArray<ReadonlyArray<TableCell>>
  /** Text to show if there are no rows. */
  readonly empty: string
  /** Says which rows are left out, if any. */
  readonly omission?: string
}

export type TableCell =
  | string
  | {
      readonly text: string
      readonly tone: "good" | "bad" | "code"
      /** The actor that the text names. */
      readonly actor?: { readonly type: string; readonly key: string }
    }

/** The rows that a brief table keeps, if it has one for each partition or for each replica of a placed group. */
const PARTITION_ROWS_MAX = 8
const REPLICA_ROWS_MAX = 32
const RANGES_LENGTH_MAX = 32

export function statusTablesOf(
  overview: GroupOverview,
  extent: "brief" | "all" = "brief",
): ReadonlyArray<StatusTable> {
  const { placement, load, dissents, replicas } = overview
  const doVote = dissents !== undefined || replicas[0]?.mode.decides === "votes"
  const isBrief = placement !== undefined && extent === "brief"
  const busiestReplicas = load?.replicas.map(({ replica }) => replica) ?? []
  const busiestPartitions = load?.partitions.map(({ partition }) => String(partition)) ?? []
  const partitionTables = [
    ...(placement === undefined ? [] : [partitionTable(overview)]),
    logTable(overview),
    ...messageTables(overview),
    ...runTables(overview),
  ]
  const first = placement === undefined ? replicaTable(overview) : poolTable(overview)
  return [
    isBrief ? abridge(first, busiestReplicas, REPLICA_ROWS_MAX) : first,
    ...actorTables(overview),
    ...partitionTables.map((one) => (isBrief ? abridge(one, busiestPartitions, PARTITION_ROWS_MAX) : one)),
    ...rateLimitTables(overview),
    ...(doVote ? [dissentTable(overview)] : []),
  ]
}

/** Returns the summary figures shown above the tables. */
export function summaryFiguresOf(
  overview: GroupOverview,
): ReadonlyArray<readonly [name: string, value: string]> {
  const { replicas, silent, callsPerSecond, placement, rosters } = overview
  const figures: Array<readonly [string, string]> = [
    ["Mode", replicas[0]?.mode.kind ?? UNKNOWN_CELL],
    ["Replicas responding", `${replicas.length} of ${replicas.length + silent.length}`],
    ["Calls per second", formatCount(callsPerSecond)],
  ]
  if (placement !== undefined)
    figures.push(["Partitions per replica", `${formatSpread(overview)} of ${rosters.length}`])
  return figures
}

export function cellTextOf(cell: TableCell = ""): string {
  return typeof cell === "string" ? cell : cell.text
}

/** Keeps the rows with a problem, the gravest first, and then the busiest. `busiest` lists the rows' first cells. */
function abridge(table: StatusTable, busiest: ReadonlyArray<string>, rowsMax: number): StatusTable {
  if (table.rows.length <= rowsMax) return table
  const places = new Map(busiest.map((name, place) => [name, place]))
  const ranked = table.rows
    .map((row) => ({
      row,
      severity: Math.max(...row.map(severityOf)),
      place: places.get(cellTextOf(row[0])) ?? places.size,
    }))
    .toSorted((a, b) => b.severity - a.severity || a.place - b.place)
  const order = ranked[0]?.severity === 0 ? "the busiest" : "problems first, then the busiest"
  return {
    ...table,
    rows: ranked.slice(0, rowsMax).map(({ row }) => row),
    omission: `${rowsMax} of ${ranked.length} rows: ${order}.`,
  }
}

function severityOf(cell: TableCell): number {
  if (typeof cell === "string" || cell.tone !== "bad") return 0
  return ["down", "diverged"].includes(cell.text) ? 2 : 1
}

function silenceOf(name: string, { tooOld }: GroupOverview): string {
  return tooOld?.includes(name) === true ? "too old" : "no reply"
}

/** Has one row for each replica of a placed group. */
function poolTable(overview: GroupOverview): StatusTable {
  const { replicas, silent, placement, load } = overview
  const columns = [
    "Replica",
    "Zone",
    "State",
    "Calls/s",
    "CPU",
    "Memory",
    "Actors",
    "Build",
    "Disk free",
    "Partitions",
  ]
  const hasPrimaries = replicas[0]?.mode.decides === "primary"
  const rowOf = (name: string): ReadonlyArray<TableCell> => {
    const report = replicas.find(({ replica }) => replica === name)
    const own = load?.replicas.find(({ replica }) => replica === name)
    const partitions = partitionsOfVoter(overview, name)
    const ranges = formatRanges(partitions)
    return [
      name,
      placement?.pool.find((member) => member.name === name)?.zone ?? UNKNOWN_CELL,
      stateCellOf(
        report === undefined
          ? silenceOf(name, overview)
          : (report.partitions.map(notServingReasonOf).find(Boolean) ?? (report.live ? undefined : "failed")),
      ),
      formatCount(own?.callsPerSecond),
      formatPercent(own?.cores),
      report ? formatBytes(report.usage.memoryBytes) : UNKNOWN_CELL,
      formatCount(report && sumOf(report.partitions.map(({ actors }) => actors))),
      report ? { text: report.build, tone: "code" } : UNKNOWN_CELL,
      report?.disk ? formatBytes(report.disk.freeBytes) : UNKNOWN_CELL,
      `${partitions.length}${ranges === "" || ranges.length > RANGES_LENGTH_MAX ? "" : ` (${ranges})`}`,
      ...(hasPrimaries
        ? [formatCount(report?.partitions.filter(({ term }) => term?.primary === name).length)]
        : []),
    ]
  }
  const rows = [...replicas.map(({ replica }) => replica), ...silent].toSorted(compareNames).map(rowOf)
  return {
    title: "Replicas",
    columns: hasPrimaries ? [...columns, "Primaries"] : columns,
    rows,
    empty: "No replica responds.",
  }
}

/** Has one row for each partition of a placed group. Only a partition's own voters count for its state. */
function partitionTable(overview: GroupOverview): StatusTable {
  const [misplaced, [first]] = [[...placementProblemsOf(overview)], overview.replicas]
  const rows = overview.rosters.map(({ voters, standbys }, partition): ReadonlyArray<TableCell> => {
    const reports = voterReportsOf(overview, partition)
    const ready = reports.filter(
      (one) =>
        notServingReasonOf(one) === undefined &&
        one.term?.inSync.some((name) => name === one.replica) !== false,
    )
    const [outage] = partitionProblems(overview, partition)
    const shortage = ready.length < voters.length ? `${ready.length} of ${voters.length} ready` : undefined
    const isPrimary = (voter: string): boolean =>
      reports.some(({ replica, term }) => replica === voter && term?.primary === voter)
    const most = (figureOf: (report: PartitionReport) => number | undefined): string =>
      reports.length === 0 ? UNKNOWN_CELL : formatCount(Math.max(...reports.map((one) => figureOf(one) ?? 0)))
    return [
      String(partition),
      stateCellOf(outage?.health ?? shortage ?? misplaced.find((one) => one.partition === partition)?.label),
      formatCount(overview.load?.partitions.find((one) => one.partition === partition)?.callsPerSecond),
      most(({ actors }) => actors),
      most((report) => first && lagOf(overview, first, report)),
      voters
        .map((voter): string => (isPrimary(voter) ? `${voter} (primary)` : voter))
        .concat(standbys.map((name) => `${name} (standby)`))
        .join(", "),
    ]
  })
  return {
    title: "Partitions",
    columns: ["Partition", "State", "Calls/s", "Actors", "Lag", "Replicas"],
    rows,
    empty: "",
  }
}

function stateCellOf(trouble: string | undefined): TableCell {
  return { text: trouble ?? "ready", tone: trouble === undefined ? "good" : "bad" }
}

function actorTables({ busiestActors = [] }: GroupOverview): ReadonlyArray<StatusTable> {
  const rows = busiestActors.map(({ type, key, partition, callsPerSecond }): ReadonlyArray<TableCell> => [
    { text: `${type}(${JSON.stringify(key)})`, tone: "code", actor: { type, key } },
    String(partition),
    `about ${formatCount(Number(callsPerSecond.toPrecision(2)))}`,
  ])
  return rows.length === 0
    ? []
    : [{ title: "Busiest actors", columns: ["Busy actor", "Partition", "Calls/s"], rows, empty: "" }]
}

function replicaTable(overview: GroupOverview): StatusTable {
  const columns = [
    "Replica",
    "Partition",
    "Role",
    "State",
    "Position",
    "Lag",
    "Actors",
    "Build",
    "Disk free",
    "Calls/s",
    "CPU",
  ]
  const replied = overview.replicas.flatMap((replica) =>
    replica.partitions.map((report): ReadonlyArray<TableCell> => {
      const reason = notServingReasonOf(report)
      const load = overview.load?.replicas.find((one) => one.replica === replica.replica)
      return [
        replica.replica,
        String(report.partition),
        roleOf(replica, report),
        stateCellOf(reason),
        formatCount(report.term?.committed ?? report.applied),
        formatCount(lagOf(overview, replica, report)),
        formatCount(report.actors),
        { text: replica.build, tone: "code" },
        replica.disk === undefined ? UNKNOWN_CELL : formatBytes(replica.disk.freeBytes),
        formatCount(load?.partitions.find(({ partition }) => partition === report.partition)?.callsPerSecond),
        formatPercent(load?.cores),
      ]
    }),
  )
  const silent = overview.silent.map((name) =>
    columns
      .map((column): TableCell =>
        column === "State" ? { text: silenceOf(name, overview), tone: "bad" } : UNKNOWN_CELL,
      )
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
      Math.max(...replicas.map((other) => partitionReportIn(other, partition)?.term?.committed ?? 0)) -
      term.committed
    )
  const log = mode.usesLog ? logs[partition] : undefined
  return log && Math.max(0, log.lastSeq - applied)
}

function logTable({ logs }: GroupOverview): StatusTable {
  const rows = logs.map(
    ({ partition, lastSeq, bytes, bytesMax, copies, copiesWanted }): ReadonlyArray<TableCell> => {
      const current = copies.filter(({ isCurrent }) => isCurrent).length
      const used = Number.isFinite(bytesMax)
        ? `${formatBytes(bytes)} of ${formatBytes(bytesMax)}`
        : formatBytes(bytes)
      const behind = copies.flatMap(({ server, isCurrent }) => (isCurrent ? [] : `, not ${server}`)).join("")
      return [
        String(partition),
        formatCount(lastSeq),
        bytes >= LOG_USED_WARNING * bytesMax ? { text: used, tone: "bad" } : used,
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

function dissentTable({ dissents, logs, replicas: [first] }: GroupOverview): StatusTable {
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
  const reason =
    logs.length === 0
      ? "the log cannot be read"
      : "this command's NATS key has no permission to subscribe to the replicas' votes"
  const empty =
    dissents === undefined
      ? `Dissenting votes (results that differ between replicas) cannot be shown: ${reason}.`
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
  const combine = (counts: ReadonlyArray<number>): number =>
    replicas[0]?.mode.decides === "votes" ? Math.max(...counts) : sumOf(counts)
  const alike = Map.groupBy(reported, ({ caller, perSecond, burst }) => `${caller} ${perSecond} ${burst}`)
  return [...alike.values()].flatMap((reports) => {
    const partitions = [...Map.groupBy(reports, ({ partition }) => partition).values()]
    const throttled = sumOf(partitions.map((some) => combine(some.map((one) => one.throttled))))
    return reports
      .slice(0, 1)
      .map(({ caller, perSecond, burst }) => ({ caller, perSecond, burst, throttled }))
  })
}
