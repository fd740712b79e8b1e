import { inspect } from "node:util"
import { formatRunId, millisecondsOf } from "@lockstep/actor"
import { decode, type GroupName, Malformed, type Partition } from "@lockstep/core"
import type { DeadLetterReport } from "@lockstep/runtime"
import { Failure } from "../../text/failure.ts"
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

export interface FoundLetter {
  readonly id: LetterId
  readonly letter: DeadLetterReport
}

/** Yields the matching letters by group, partition and number. */
export async function* findLetters(
  { selected }: { readonly selected: ReadonlyArray<GroupOutboxes> },
  filter: LetterFilter,
  after?: LetterId,
): AsyncGenerator<FoundLetter> {
  const matches = matcherOf(filter)
  const places = selected.flatMap((group) => group.partitions.map((partition) => ({ group, partition })))
  const first = places.findIndex(
    ({ group, partition }) => group.name === after?.group && partition === after.partition,
  )
  for (const [index, { group, partition }] of places.entries()) {
    if (index < first) continue
    for await (const letter of readLetters(group, partition, index === first ? (after?.number ?? 0) : 0))
      if (matches(letter)) yield { id: { group: group.name, partition, number: letter.number }, letter }
  }
}

async function* readLetters(
  group: GroupOutboxes,
  partition: Partition,
  start: number,
): AsyncGenerator<DeadLetterReport> {
  for (let after = start; ;) {
    const { letters, isLast } = await group.ask(partition, { _tag: "DeadLetters", after })
    yield* letters
    const last = letters.at(-1)?.number ?? 0
    if (isLast || last <= after) return
    after = last
  }
}

/** Returns the id of the run, if the letter is a compensation that has failed. */
export function compensatedRunOf({ messageId, sender }: DeadLetterReport): string | undefined {
  const token = /^undo\/[^/]+\/([\da-f]{20})/.exec(messageId)?.[1]
  return token === undefined ? undefined : formatRunId({ ...sender, token })
}

/** JSON has no form for a bigint, a Map or bytes, so the arguments are written as JavaScript. */
export function argumentsOf({ args }: DeadLetterReport): string {
  if (args === "") return "(none)"
  const all = Number.POSITIVE_INFINITY
  try {
    const value = decode(Buffer.from(args, "base64"))
    return inspect(value, {
      depth: all,
      breakLength: all,
      maxArrayLength: all,
      maxStringLength: all,
      compact: true,
    })
  } catch (cause) {
    if (cause instanceof Malformed) return "(malformed)"
    throw cause
  }
}
