import { isDeepStrictEqual } from "node:util"
import { millisecondsOf } from "@lockstep/actor"
import { Failure, formatBytes, formatCount } from "@lockstep/operator/text"
import { DEFAULT_MESSAGING_LIMITS, type MessagingLimits } from "@lockstep/replication"
import { formatTable } from "../terminal.ts"
import { print, printStderr } from "../subcommand.ts"
import { requireMessaging, type Target } from "./target.ts"

type LimitName = keyof MessagingLimits

const NAMES = Object.keys(DEFAULT_MESSAGING_LIMITS) as ReadonlyArray<LimitName> // `Object.keys` loses the key type

/** Changes the given limits in the selected groups, then prints all limits. */
export async function setLimits(
  target: Target,
  changes: Partial<MessagingLimits>,
  { json }: { readonly json: boolean },
): Promise<void> {
  requireMessaging(target)
  const found: Array<{
    readonly group: string
    readonly partition: number
    readonly limits: MessagingLimits
  }> = []
  for (const group of target.selected) {
    await group.change(({ settings }) => {
      const limits = { ...settings.limits, ...changes }
      return isDeepStrictEqual(limits, settings.limits) || Object.keys(changes).length === 0
        ? undefined
        : { _tag: "Limits", limits }
    })
    if (Object.keys(changes).length > 0 && target.hasManagedLimits(group.name))
      printStderr(
        `The manifest sets the limits of ${group.name}. Change \`messaging\` there too, or the next lockstep apply undoes this.`,
      )
    for (const partition of group.partitions)
      found.push({ group: group.name, partition, limits: (await group.read(partition)).settings.limits })
  }
  if (json) return print(JSON.stringify(found))
  const groups = Map.groupBy(found, ({ group }) => group)
  // An interrupted change leaves the partitions of a group with different values.
  const rows = NAMES.map((name) =>
    [String(name)].concat(
      Array.from(groups.values(), (all) =>
        [...new Set(all.map(({ limits }) => formatLimit(name, limits[name])))].join(" or "),
      ),
    ),
  )
  print(formatTable({ columns: ["Limit", ...groups.keys()], rows, empty: "" }).join("\n"))
}

/** Parses arguments such as `classBacklogBytes=128MiB`. Throws a `Failure`. */
export function parseLimits(assignments: ReadonlyArray<string>): Partial<MessagingLimits> {
  const entries = assignments.map((assignment) => {
    const [, given = "", text = ""] = /^([^=]*)=(.*)$/.exec(assignment) ?? []
    const name = NAMES.find((one) => one.toLowerCase() === given.trim().replaceAll(/[-_]/g, "").toLowerCase())
    if (name === undefined)
      throw new Failure(
        "usage",
        `${JSON.stringify(assignment)} does not set a limit. Nothing was changed.`,
        `write name=value, with one of these names: ${NAMES.join(", ")}`,
      )
    const value = parseLimit(name, text.trim())
    if (Number.isSafeInteger(value) && value >= minimumOf(name)) return [name, value]
    const expected = name.endsWith("Bytes")
      ? "a size of at least 1KiB, such as 128MiB"
      : name.endsWith("Ms")
        ? "a duration of at least 1s, such as 30days"
        : "a positive whole number"
    throw new Failure(
      "usage",
      `${JSON.stringify(text)} is not a value for ${name}. Nothing was changed.`,
      `give ${expected}, or the word default`,
    )
  })
  return Object.fromEntries(entries)
}

function parseLimit(name: LimitName, text: string): number {
  if (text === "default") return DEFAULT_MESSAGING_LIMITS[name]
  if (/^(\d+|\d{1,3}(,\d{3})+)$/.test(text)) return Number(text.replaceAll(",", ""))
  if (name.endsWith("Ms")) return millisecondsOf(text) ?? Number.NaN
  const [, amount, unit = ""] =
    (name.endsWith("Bytes") && /^(\d+(?:\.\d+)?) ?([KMGT])i?B?$/i.exec(text)) || []
  return Math.round(Number(amount) * 1024 ** " KMGT".indexOf(unit.toUpperCase()))
}

/** A smaller size or duration is almost certainly a number without its unit. */
function minimumOf(name: LimitName): number {
  return name.endsWith("Bytes") ? 1024 : name.endsWith("Ms") ? 1000 : 1
}

function formatLimit(name: LimitName, value: number): string {
  if (name.endsWith("Bytes")) return formatBytes(value)
  if (!name.endsWith("Ms")) return formatCount(value)
  const [unit, ms] = TIME_UNITS.find(([, each]) => value % each === 0) ?? ["ms", 1]
  return `${value / ms} ${unit}`
}

const TIME_UNITS = [
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["min", 60_000],
  ["s", 1000],
] as const
