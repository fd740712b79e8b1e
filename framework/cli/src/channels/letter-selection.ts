import { millisecondsOf } from "@lockstep/actor"
import type { GroupName, Partition } from "@lockstep/core"
import type { DeadLetterReport } from "@lockstep/runtime"
import { Failure } from "../failure.ts"
import type { GroupOutboxes } from "./group-outboxes.ts"

/** Each partition numbers its own dead letters. */
export interface LetterId {
  readonly group: GroupName
  readonly partition: Partition
  readonly number: number
}

/** Conditions that a dead letter must all meet. */
export interface LetterFilter {
  /** `Class` or `Class.method`. */
  readonly to?: string | undefined
  /** The receiver's key. */
  readonly key?: string | undefined
  /** `Class`, `group` or `group:Class`. */
  readonly from?: string | undefined
  readonly code?: string | undefined
  /** A date and time, or an age. */
  readonly since?: string | undefined
  readonly before?: string | undefined
}

export function formatLetterId({ group, partition, number }: LetterId): string {
  return `${group}/${partition}/${number}`
}

/** Parses `<group>/<partition>/<number>`. The number alone is enough if there is only one partition. */
export function parseLetterId(
  text: string,
  groups: ReadonlyArray<Pick<GroupOutboxes, "name" | "partitions">>,
): LetterId {
  const [, place, digits] = /^(?:(.+)\/)?([1-9]\d{0,14})$/.exec(text.trim()) ?? []
  const [only, ...others] = groups
    .flatMap(({ name, partitions }) => partitions.map((partition) => ({ group: name, partition })))
    .filter(({ group, partition }) => place === undefined || place === `${group}/${partition}`)
  if (digits !== undefined && only !== undefined && others.length === 0)
    return { ...only, number: Number(digits) }
  throw new Failure(
    "usage",
    `${JSON.stringify(text)} is not the id of a dead letter in the selected groups. Nothing was changed.`,
    `write group/partition/number, such as ${groups[0]?.name ?? "shop"}/0/17, as lockstep dead-letters prints it`,
  )
}

/** Throws a `Failure` if a time cannot be read. */
export function matcherOf(filter: LetterFilter): (letter: DeadLetterReport) => boolean {
  const sinceMs = filter.since === undefined ? 0 : parseTime("--since", filter.since)
  const beforeMs =
    filter.before === undefined ? Number.POSITIVE_INFINITY : parseTime("--before", filter.before)
  return ({ sender, target: { type, key, method }, code, failedAtMs }) =>
    isAmong(filter.to, [type, `${type}.${method}`, `${type}/${method}`]) &&
    isAmong(filter.key, [key]) &&
    isAmong(filter.from, [sender.type, sender.group, `${sender.group}:${sender.type}`]) &&
    isAmong(filter.code, [code]) &&
    failedAtMs >= sinceMs &&
    failedAtMs < beforeMs
}

function isAmong(wanted: string | undefined, names: ReadonlyArray<string>): boolean {
  return wanted === undefined || names.includes(wanted)
}

/** A time without a zone is in UTC, like the times that the list prints. */
function parseTime(flag: string, text: string): number {
  const ageMs = millisecondsOf(text.replace(/ ago$/, "").replace(/(?<=\d ?)m$/, "min"))
  const [, date, time = "00:00", zone = "Z"] =
    /^(\d{4}-\d\d-\d\d)(?:[T ]([\d:.]+)(Z|[+-]\d\d:\d\d)?)?$/.exec(text.trim()) ?? []
  const timeMs =
    ageMs !== undefined && ageMs >= 0
      ? Date.now() - ageMs
      : date === undefined
        ? Number.NaN
        : Date.parse(`${date}T${time}${zone}`)
  if (!Number.isNaN(timeMs)) return timeMs
  throw new Failure(
    "usage",
    `${flag} ${JSON.stringify(text)} is neither a time nor an age. Nothing was changed.`,
    "write a time such as 2026-03-01T12:00Z, or an age such as 2h or 7days",
  )
}
