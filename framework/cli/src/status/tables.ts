import type { PartitionReport } from "@lockstep/runtime"
import type { Overview } from "./observer.ts"
import { byName, type Surveyed } from "./survey.ts"
import { hindranceOf } from "./verdict.ts"

/** A table that both the terminal output and the status page display. */
export interface Table {
  readonly title: string
  readonly columns: ReadonlyArray<string>
  readonly rows: ReadonlyArray<ReadonlyArray<Cell>>
  /** Text to show if there are no rows. */
  readonly empty: string
}

export type Cell = string | { readonly text: string; readonly tone: "good" | "bad" | "code" }

export const UNKNOWN = "–"

export function tablesOf(overview: Overview): ReadonlyArray<Table> {
  const doVote = overview.dissents !== undefined || overview.replicas[0]?.mode.decides === "votes"
  return [replicasOf(overview), logsOf(overview), ...(doVote ? [dissentsOf(overview)] : [])]
}

/** Returns the summary figures shown above the tables. */
export function figuresOf({
  replicas,
  silent,
  callsPerSecond,
}: Overview): ReadonlyArray<readonly [name: string, value: string]> {
  return [
    ["Mode", replicas[0]?.mode.kind ?? UNKNOWN],
    ["Replicas responding", `${replicas.length} of ${replicas.length + silent.length}`],
    ["Calls per second", count(callsPerSecond)],
  ]
}

export function textOf(cell: Cell = ""): string {
  return typeof cell === "string" ? cell : cell.text
}

function replicasOf(overview: Overview): Table {
  const columns = ["Replica", "Partition", "Role", "State", "Position", "Lag", "Actors", "Build", "Disk free"]
  const heard = overview.replicas.flatMap((replica) =>
    replica.partitions.map((said): ReadonlyArray<Cell> => {
      const hindrance = hindranceOf(said)
      return [
        replica.replica,
        String(said.partition),
        roleOf(replica, said),
        { text: hindrance ?? "ready", tone: hindrance === undefined ? "good" : "bad" },
        count(said.term?.position ?? said.applied),
        count(lagOf(overview, replica, said)),
        count(said.actors),
        { text: replica.build, tone: "code" },
        replica.disk === undefined ? UNKNOWN : size(replica.disk.freeBytes),
      ]
    }),
  )
  const silent = overview.silent.map((name) =>
    columns
      .map((column): Cell => (column === "State" ? { text: "silent", tone: "bad" } : UNKNOWN))
      .with(0, name),
  )
  const rows = [...heard, ...silent].toSorted(([a], [b]) => byName(textOf(a), textOf(b)))
  return { title: "Replicas", columns, rows, empty: "No replica responds." }
}

function roleOf({ replica, mode }: Surveyed, { role, term }: PartitionReport): string {
  if (role !== "voter") return role
  if (term === undefined) return mode.decides === "votes" ? "voter" : "member"
  if (term.primary === replica) return "primary"
  return term.inSync.some((name) => name === replica) ? "backup" : "backup, not in sync"
}

/** Returns how many positions a replica is behind, or undefined in modes without a shared order. */
function lagOf(
  { logs, replicas }: Overview,
  { mode }: Surveyed,
  { partition, applied, term }: PartitionReport,
): number | undefined {
  if (term !== undefined)
    return (
      Math.max(...replicas.map(({ partitions }) => partitions[partition]?.term?.position ?? 0)) -
      term.position
    )
  const log = mode.usesLog ? logs[partition] : undefined
  return log && Math.max(0, log.lastSeq - applied)
}

function logsOf({ logs }: Overview): Table {
  const rows = logs.map(
    ({ partition, lastSeq, bytes, bytesMax, copies, copiesWanted }): ReadonlyArray<Cell> => {
      const current = copies.filter(({ isCurrent }) => isCurrent).length
      const behind = copies.flatMap(({ server, isCurrent }) => (isCurrent ? [] : `, not ${server}`)).join("")
      return [
        String(partition),
        count(lastSeq),
        Number.isFinite(bytesMax) ? `${size(bytes)} of ${size(bytesMax)}` : size(bytes),
        copies.find(({ isLeader }) => isLeader)?.server ?? UNKNOWN,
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

function dissentsOf({ dissents, replicas: [first] }: Overview): Table {
  const rows = (dissents ?? []).flatMap(({ partition, seq, call = UNKNOWN, answers }) => {
    const [most = 0, next = 0] = answers.map(({ replicas }) => replicas.length)
    const isDecided = most > next && most >= (first?.mode.quorum ?? 1)
    return answers.map(({ replicas, text }, place): ReadonlyArray<Cell> => [
      `${count(seq)} of log ${partition}`,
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
      ? "Dissents cannot be shown: this key is not allowed to subscribe to votes."
      : "No dissenting votes were seen while this command ran."
  return { title: "Dissents", columns: ["Entry", "Call", "Replicas", "Vote", "Answer"], rows, empty }
}

function count(number: number | undefined): string {
  return number?.toLocaleString("en") ?? UNKNOWN
}

function size(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"]
  const power = Math.max(
    0,
    units.findLastIndex((_, i) => bytes >= 1024 ** i),
  )
  return `${Number((bytes / 1024 ** power).toFixed(1))} ${units[power]}`
}
