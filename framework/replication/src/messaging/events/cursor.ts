import { digest, InvalidArgument } from "@lockstep/core"
import type { ChannelPosition } from "../../outbox/batch.ts"

// Users store cursors, so this format must stay readable:
//
//   e1:<class>:<tag of the logs>:<tag of the key, if any>:<mark>,<mark>,…
//   e2:<class>:<tag of the first log>:<tag of the key, if any>:<number of partitions>:<mark>,<mark>,…
//
// The second form is written once the group has split. A client that knows fewer logs can still check its tag.
// There is one mark for each partition, or one for the key's partition: <number>-<unread>-<timeUs>-<hash>.

/** A reader's place in one partition: in or just after the batch with this number. */
export interface EventMark {
  readonly number: number
  /** The number of events at the end of that batch that the reader has not seen. */
  readonly unread: number
  readonly timeUs: number
  /** The beginning of the batch's hash. */
  readonly hash: string
}

interface EventCursor {
  /** Identifies the logs in which the marks were last confirmed. A restore changes it. */
  readonly logsTag: string
  /** Empty unless the cursor is from a subscription to one key. */
  readonly keyTag: string
  /** The number of partitions that the cursor's writer knew. Undefined in the first form. */
  readonly partitions: number | undefined
  readonly marks: ReadonlyArray<EventMark>
}

/** A group's partitions, as far as a client knows them. */
export interface KnownLogs {
  /** The id of each partition's log. */
  readonly logIds: ReadonlyArray<string>
  readonly tags?: boolean | undefined
  /** Whether the group has split, according to its metadata or a quorum. */
  readonly hasSplit?: boolean | undefined
}

/** The events that a subscription reads. */
export interface EventSelection {
  readonly type: string
  readonly key?: string | undefined
}

const TAG_LENGTH = 16
const NUMBER = "([0-9a-z]{1,11})"
const MARK = new RegExp(`^${NUMBER}-${NUMBER}-${NUMBER}-([0-9a-f]{${TAG_LENGTH}})$`)
const TAG = `([0-9a-f]{${TAG_LENGTH}})`
const CURSOR = new RegExp(`^e([12]):([\\w./-]{1,128}):${TAG}:${TAG}?:(?:([1-9]\\d{0,2}):)?(.+)$`)

/** Returns the part of a cursor that precedes its marks. */
export function cursorPrefixOf({ type, key }: EventSelection, { logIds, hasSplit }: KnownLogs): string {
  return hasSplit === true
    ? `e2:${type}:${logsTagOf(logIds.slice(0, 1))}:${keyTagOf(key)}:${logIds.length}:`
    : `e1:${type}:${logsTagOf(logIds)}:${keyTagOf(key)}:`
}

/** Returns the number of partitions under which a cursor was made, or undefined if it is from other logs. */
export function countOfCursor(
  { logsTag, partitions }: EventCursor,
  logIds: ReadonlyArray<string>,
): number | undefined {
  if (partitions !== undefined) return logsTag === logsTagOf(logIds.slice(0, 1)) ? partitions : undefined
  // A split multiplies the number, and keeps the existing logs.
  for (let count = logIds.length; count > 0; count--)
    if (logIds.length % count === 0 && logsTag === logsTagOf(logIds.slice(0, count))) return count
  return undefined
}

export function formatMark({ number, unread, timeUs, hash }: EventMark): string {
  return `${number.toString(36)}-${unread.toString(36)}-${timeUs.toString(36)}-${hash}`
}

export function markOf({ number, timeUs, hash }: ChannelPosition, unread = 0): EventMark {
  return { number, unread, timeUs, hash: hash.slice(0, TAG_LENGTH) }
}

/** Whether the event that ends at `mark` comes after the place `other`. */
export function isAfter(mark: Pick<EventMark, "number" | "unread">, other: EventMark): boolean {
  return mark.number > other.number || (mark.number === other.number && mark.unread < other.unread)
}

/** Returns the number of the last batch that a reader at this mark no longer needs. */
export function lastReadOf({ number, unread }: EventMark): number {
  return unread > 0 ? number - 1 : number
}

/** Whether a position and a mark cannot be in one history. Timestamps grow with the numbers of the batches. */
export function contradicts(position: ChannelPosition, mark: EventMark): boolean {
  if (position.number === mark.number) return !position.hash.startsWith(mark.hash)
  return position.number < mark.number && position.timeUs >= mark.timeUs
}

function logsTagOf(logIds: ReadonlyArray<string>): string {
  return digest(logIds.join("\0")).slice(0, TAG_LENGTH)
}

/** Throws InvalidArgument unless `text` is a cursor from which this selection can be read. */
export function parseEventCursor(text: unknown, { type, key }: EventSelection): EventCursor {
  const [, form, ownType, logsTag = "", keyTag = "", count, rest = ""] =
    (typeof text === "string" && CURSOR.exec(text)) || []
  const marks = rest.split(",").map(parseMark)
  const partitions = count === undefined ? undefined : Number(count)
  const isWhole =
    form === (count === undefined ? "1" : "2") &&
    (keyTag === "" ? (partitions ?? marks.length) : 1) === marks.length
  if (!isWhole || !marks.every((mark) => mark !== undefined))
    throw new InvalidArgument(
      type,
      `\`after\` must be "oldest", undefined, or the unchanged \`cursor\` of an event; got ${describe(text)}`,
    )
  if (ownType !== type)
    throw new InvalidArgument(type, `the cursor in \`after\` is from the events of ${ownType}`)
  if (keyTag !== "" && keyTag !== keyTagOf(key))
    throw new InvalidArgument(
      type,
      "the cursor in `after` is from a subscription to one key, and resumes only a subscription with the same `key`",
    )
  return { logsTag, keyTag, partitions, marks }
}

function parseMark(text: string): EventMark | undefined {
  const [, ...fields] = MARK.exec(text) ?? []
  const [number = -1, unread = 0, timeUs = 0] = fields.slice(0, 3).map((field) => Number.parseInt(field, 36))
  const isValid = [number, unread, timeUs].every(Number.isSafeInteger) && number >= Math.min(unread, 1)
  return isValid ? { number, unread, timeUs, hash: fields[3] ?? "" } : undefined
}

function keyTagOf(key: string | undefined): string {
  return key === undefined ? "" : digest(key).slice(0, TAG_LENGTH)
}

function describe(value: unknown): string {
  if (typeof value === "string") return JSON.stringify(value.length > 80 ? `${value.slice(0, 80)}…` : value)
  return value === null ? "null" : `a value of type ${typeof value}`
}
