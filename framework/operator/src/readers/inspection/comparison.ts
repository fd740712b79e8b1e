import { FIRST_TABLE_ID } from "@lockstep/actor"
import { ALL_KEYS, decode, decodeKey, digest as digestOf } from "@lockstep/core"
import { type ActorSnapshot, decodeField, type FieldSnapshot } from "@lockstep/runtime"
import { toJson, treeOf } from "@lockstep/runtime/dynamic"
import { compareNames } from "../../text/figures.ts"
import { differenceOf, differencesAt, MISSING, pathOfField, textOfKey } from "./field-diff.ts"
import type {
  ActorCopy,
  FieldDifference,
  InspectedTable,
  JsonForm,
  StateComparison,
  UnreadCopy,
} from "./report.ts"
import { groupValues } from "./value-text.ts"

/** A snapshot, with the replica that has sent it. */
export interface ReplicaSnapshot extends ActorSnapshot {
  readonly replica: string
}

/** One replica's field or entry. It is undefined if the replica has none. */
interface Held {
  readonly replica: string
  readonly field: FieldSnapshot | undefined
}

const DIFFERENCES_MAX = 100
const KEPT_RESULTS = "(results kept for idempotency keys)"

/** Compares the replicas' copies of one actor. Only copies of the same position can prove a divergence. */
export function compareCopies(
  snapshots: ReadonlyArray<ReplicaSnapshot>,
  unread: ReadonlyArray<UnreadCopy>,
): StateComparison {
  const read = snapshots
    .filter(({ status }) => status !== "unavailable")
    .toSorted((a, b) => compareNames(a.replica, b.replica))
  const diverged = divergedCopiesOf(read)
  const verdict = diverged
    ? "diverged"
    : read.length === 0
      ? "unknown"
      : areEqual(read)
        ? "equal"
        : "unsettled"
  const differences = verdict === "equal" || verdict === "unknown" ? [] : differencesOf(diverged ?? read)
  return {
    verdict,
    summary: summaryOf(verdict, diverged ?? read),
    replicas: [...snapshots.map(copyOf), ...unread].toSorted((a, b) => compareNames(a.replica, b.replica)),
    differences: differences.slice(0, DIFFERENCES_MAX),
    differencesOmitted: Math.max(0, differences.length - DIFFERENCES_MAX),
  }
}

/** Returns the copies of a position at which copies differ, if there is one. */
export function divergedCopiesOf(
  snapshots: ReadonlyArray<ReplicaSnapshot>,
): ReadonlyArray<ReplicaSnapshot> | undefined {
  const placed = snapshots.filter(
    ({ position, status }) => position !== undefined && status !== "unavailable",
  )
  return [...Map.groupBy(placed, ({ position }) => position).values()].find((copies) => !areEqual(copies))
}

export function jsonFormOf(value: unknown): JsonForm {
  return toJson(value, { exact: true })
}

/** Equal rows may point to differing pages. */
function areEqual(copies: ReadonlyArray<ReplicaSnapshot>): boolean {
  if (new Set(copies.map(({ status, digest }) => `${status} ${digest}`)).size !== 1) return false
  const tables = copies[0]?.fields.filter(({ table }) => table !== undefined) ?? []
  return (
    tables.every(({ name }) => differencesInField(name, copies).length === 0) &&
    differingPagesOf(copies).length === 0
  )
}

function summaryOf(verdict: StateComparison["verdict"], copies: ReadonlyArray<ReplicaSnapshot>): string {
  const names = copies.map(({ replica }) => replica).join(", ")
  const positions = [...new Set(copies.flatMap(({ position }) => position ?? []))].toSorted((a, b) => a - b)
  const at =
    positions.length === 0 ? "" : ` at position${positions.length > 1 ? "s" : ""} ${positions.join(", ")}`
  switch (verdict) {
    case "unknown":
      return "No replica has shown the actor."
    case "equal":
      if (copies[0]?.status === "absent") return `The actor does not exist on ${names}${at}.`
      return copies.length === 1
        ? `Only ${names} has shown the actor${at}.`
        : `The copies of ${names} are equal${at}.${copies.some(lacksEntries) ? " Only some entries of their tables were compared." : ""}`
    case "diverged":
      return `The copies of ${names} differ${at}: the state has diverged.`
    case "unsettled":
      return positions.length === 0
        ? `The copies of ${names} differ, which is normal until each replica has received every write.`
        : `The copies of ${names} differ, but were read${at}. That is no sign of a fault.`
  }
}

function differencesOf(copies: ReadonlyArray<ReplicaSnapshot>): ReadonlyArray<FieldDifference> {
  const differing = (
    path: string,
    textOf: (copy: ActorSnapshot) => string,
  ): ReadonlyArray<FieldDifference> => {
    const values = groupValues(
      copies.map((copy) => ({ replica: copy.replica, identity: textOf(copy), text: textOf(copy) })),
    )
    return values.length > 1 ? [{ path, values }] : []
  }
  const present = copies.filter(({ status }) => status === "present")
  const names = new Set(present.flatMap(({ fields }) => fields.map(({ name }) => name)))
  const found = [
    ...differing("(actor)", ({ status }) => status),
    ...(present.length === copies.length ? differing("(version)", ({ version }) => String(version)) : []),
    ...[...names].flatMap((name) => differencesInField(name, present)),
  ]
  if (found.length > 0) return found
  const order = differing("(order of fields)", ({ fields }) => fields.map(({ name }) => name).join(", "))
  if (order.length > 0 && copies.every(({ lacksFields }) => lacksFields !== true)) return order
  const pages = differingPagesOf(copies)
  if (pages.length > 0) return pages
  const hidden = copies.some(({ lacksFields }) => lacksFields === true)
    ? "(fields that are not shown)"
    : present.length === 0
      ? "(reason)"
      : `${copies.some(lacksEntries) ? "(entries that were not compared) or " : ""}${KEPT_RESULTS} or (sharing between fields)`
  return differing(hidden, ({ digest }) => `digest ${digest.slice(0, 8)}`)
}

function lacksEntries({ fields }: ActorSnapshot): boolean {
  return fields.some(({ table }) => table !== undefined && table.entries.length < table.size)
}

function differingPagesOf(copies: ReadonlyArray<ReplicaSnapshot>): ReadonlyArray<FieldDifference> {
  const all = copies.flatMap(({ replica, pages = [] }) =>
    pages.map(({ tree, page, digest }) => ({
      replica,
      path:
        tree < FIRST_TABLE_ID ? `${KEPT_RESULTS}, page ${tree}.${page}` : `(a table), page ${tree}.${page}`,
      identity: digest,
      text: digest === "" ? "(missing)" : `digest ${digest.slice(0, 8)}`,
    })),
  )
  return Array.from(
    Map.groupBy(all, ({ path }) => path),
    ([path, same]) => ({ path, values: groupValues(same) }),
  ).filter(({ values }) => values.length > 1)
}

function differencesInField(
  name: string,
  copies: ReadonlyArray<ReplicaSnapshot>,
): ReadonlyArray<FieldDifference> {
  const held = copies.flatMap(({ replica, fields, lacksFields }) => {
    const field = fields.find((one) => one.name === name)
    return field === undefined && lacksFields === true ? [] : [{ replica, field }]
  })
  const path = pathOfField("", name)
  const isTable = held.every(({ field }) => field?.table !== undefined)
  return isTable ? differencesInTable(path, held) : differencesInValue(path, held)
}

/** Compares each entry among the replicas that have recorded the range of its key. */
function differencesInTable(path: string, held: ReadonlyArray<Held>): ReadonlyArray<FieldDifference> {
  const tables = held.map(({ replica, field }) => {
    const { size, ranges = [], entries = [] } = field?.table ?? {}
    return { replica, size, ranges, entries: new Map(entries.map((entry) => [entry.name, entry])) }
  })
  const keys = [...new Set(tables.flatMap(({ entries }) => [...entries.keys()]))].toSorted()
  const sizes = tables.map(({ replica, size }) => ({ replica, value: size }))
  return [
    ...differencesAt(`${path}.size`, sizes, { isCut: false }),
    ...keys.flatMap((key) => {
      const sides = tables
        .filter(({ ranges }) => ranges.some(({ low, high }) => low <= key && key < high))
        .map(({ replica, entries }) => ({ replica, field: entries.get(key) }))
      return differencesInValue(`${path}.get(${textOfKey(decodeKey(key))})`, sides)
    }),
  ]
}

function differencesInValue(path: string, held: ReadonlyArray<Held>): ReadonlyArray<FieldDifference> {
  const sides = held.map(({ replica, field }) => ({
    replica,
    value: field ? treeOf(decodeField(field)) : MISSING,
  }))
  const isCut = held.some(({ field }) => field?.wholeDigest !== undefined)
  if (isCut && held.some(({ field }) => field === undefined)) return [differenceOf(path, sides)]
  const found = [...differencesAt(path, sides, { isCut })]
  if (found.length > 0) return found
  const values = groupValues(
    held.map(({ replica, field }) => {
      const identity = (isCut ? field?.wholeDigest : field && digestOf(field.value)) ?? ""
      return {
        replica,
        identity,
        text: identity === "" ? "a shorter value" : `digest ${identity.slice(0, 8)}`,
      }
    }),
  )
  const part = isCut ? "beyond the part shown" : "sharing, attributes or an omitted part"
  return values.length > 1 ? [{ path: `${path} (${part})`, values }] : []
}

function copyOf(snapshot: ReplicaSnapshot): ActorCopy | UnreadCopy {
  const { replica, status, detail, position, version, bytes, truncated } = snapshot
  if (status === "unavailable") return { replica, status, detail: detail ?? "cannot show the actor" }
  const fields = snapshot.fields.flatMap((field) => (field.table ? [] : [[field.name, jsonOfField(field)]]))
  const tables = snapshot.fields.flatMap(({ name, table }) => (table ? [[name, tableOf(table)]] : []))
  return {
    replica,
    status,
    ...(detail !== undefined && { detail }),
    ...(position !== undefined && { position }),
    ...(version !== undefined && { version }),
    ...(status === "present" && { fields: Object.fromEntries(fields) }),
    ...(tables.length > 0 && { tables: Object.fromEntries(tables) }),
    bytes,
    truncated: [...truncated, ...snapshot.fields.flatMap(cutsInTable)],
    timers: snapshot.timers.map(({ name, method, args, dueMs, everyMs }) => ({
      name,
      method,
      args: jsonFormOf(decode(args)),
      dueMs,
      ...(everyMs > 0 && { everyMs }),
    })),
    events: snapshot.events.map(({ number, timeMs, data }) => {
      const event = decode(data)
      const name = ["type", "_tag"]
        .map((key) => Reflect.get(Object(event), key))
        .find((one) => typeof one === "string")
      return { number, name: name ?? "", data: jsonFormOf(event), timeMs }
    }),
  }
}

function jsonOfField(field: FieldSnapshot): JsonForm {
  return jsonFormOf(treeOf(decodeField(field)))
}

function tableOf({ size, entries, ranges }: NonNullable<FieldSnapshot["table"]>): InspectedTable {
  return {
    size,
    entries: entries.map((entry) => [decodeKey(entry.name), jsonOfField(entry)]),
    hasMore: entries.length > 0 && ranges.every(({ high }) => high !== ALL_KEYS.high),
  }
}

function cutsInTable({ name, table }: FieldSnapshot): ReadonlyArray<string> {
  const cut = table?.entries.filter(({ wholeDigest }) => wholeDigest !== undefined) ?? []
  return [
    ...cut.map((entry) => `Only the beginning of ${name}.get(${textOfKey(decodeKey(entry.name))}) is shown.`),
    ...(table?.failure === undefined ? [] : [`The table ${name} is damaged: ${table.failure}.`]),
  ]
}
