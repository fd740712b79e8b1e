import { isDeletedRow, isTombstone, rowContentsOf } from "@lockstep/actor"
import { digest, encode, PAGE_TYPE, pageKeyOf, tablesIn, Unsupported } from "@lockstep/core"
import {
  actorMessagingOf,
  readableFieldsOf,
  type ReplicaStatus,
  type StoredActors,
} from "@lockstep/replication"
import { snapshotFields } from "./field-snapshot.ts"
import { type EntrySelection, snapshotTable, type TableSource } from "./table-snapshot.ts"
import type { ActorName, ActorSnapshot } from "../reports/inspection.ts"

/** A larger actor is not decoded, because that would keep the replica from its work. */
export const DECODED_BYTES_MAX = 8 * 1024 * 1024
const LISTED_MAX = 50
const ITEM_BYTES_MAX = 2048

/** Returns a replica's current copy of an actor, without its timers and events. `status` is undefined after a failure. */
export function snapshotActor(
  status: ReplicaStatus | undefined,
  actor: ActorName & { readonly isOrdered: boolean },
  bytesMax: number,
  selection: EntrySelection,
): ActorSnapshot {
  const { type, key } = actor
  const unavailable = (detail: string): ActorSnapshot => ({
    ...emptySnapshotOf(actor),
    status: "unavailable",
    detail,
  })
  const stored = status?.stored?.()
  if (status === undefined) return unavailable("has failed")
  if (stored === undefined) return unavailable("has no state that can be read")
  if (status.build?.executes === false) return unavailable("does not run the active build")
  try {
    const snapshot = snapshotOfStored(actor, stored, bytesMax, selection)
    if (snapshot.status === "absent" && stored.owns?.(type, key) === false)
      return unavailable("is not one of the actor's replicas")
    const { halted, caughtUp, term, applied } = status
    // After any other halt, the last entry may not have been executed.
    const isExact = actor.isOrdered && (halted === undefined || halted.reason === "state-diverged")
    const remark = halted === undefined ? (caughtUp ? undefined : "has not caught up") : "has halted"
    return {
      ...snapshot,
      detail: snapshot.detail ?? remark,
      ...(isExact && { position: term?.committed ?? applied }),
    }
  } catch (cause) {
    return unavailable(`cannot read the actor: ${cause instanceof Error ? cause.message : String(cause)}`)
  }
}

/** Describes a row or a document. Throws if it is damaged. Pages change in place, so it reads them in the same step. */
export function snapshotOfStored(
  name: ActorName,
  actors: Pick<StoredActors, "read">,
  bytesMax: number,
  selection: EntrySelection,
): ActorSnapshot {
  const [empty, stored] = [emptySnapshotOf(name), actors.read(name.type, name.key)]
  if (stored === undefined) return empty
  if (stored instanceof Unsupported) {
    const detail = `holds a state that cannot be stored: ${stored.message.slice(0, 1000)}`
    return { ...empty, status: "unavailable", detail }
  }
  const isRow = stored instanceof Uint8Array
  if (isRow ? isDeletedRow(stored) || isTombstone(stored) : !stored.hasContent) return empty
  const bytes = isRow ? stored : stored.encode()
  const present = { ...empty, status: "present", bytes: bytes.length, digest: digest(bytes) } as const
  if (bytes.length > DECODED_BYTES_MAX)
    return {
      ...present,
      lacksFields: true,
      truncated: [`The actor has ${bytes.length} bytes, which is too large to show.`],
    }
  if (!isRow) {
    // Replicas compact their documents at different times, so equal values need not have equal bytes.
    const shown = snapshotFields(readableFieldsOf(stored), bytesMax)
    const values = shown.fields.map((field) => [field.name, field.wholeDigest ?? field.value])
    return { ...present, ...shown, digest: digest(encode(values)) }
  }
  const { version, ...contents } = rowContentsOf(stored)
  if ("frozen" in contents)
    return { ...present, version, status: "frozen", detail: `refuses all calls: ${contents.frozen}` }
  const read: TableSource["read"] = (tree, page) => {
    const row = actors.read(PAGE_TYPE, pageKeyOf(name, tree, page))
    return row instanceof Uint8Array ? row : undefined
  }
  return { ...present, version, ...snapshotState(contents.fields, { selection, read }, bytesMax) }
}

/** The tables share half of `bytesMax`. A table with a cursor has a half of its own, which holds any value whole. */
function snapshotState(
  state: object,
  source: TableSource,
  bytesMax: number,
): ReturnType<typeof snapshotFields> {
  const [tables, { selection }] = [new Map(tablesIn(state)), source]
  const shown = snapshotFields(
    Object.entries(state).map(([name, value]) => [name, tables.has(name) ? `Table(${value.size})` : value]),
    tables.size === 0 ? bytesMax : bytesMax / 2,
  )
  const fields = shown.fields.map((field) => {
    const slot = tables.get(field.name)
    if (slot === undefined) return field
    const cursor =
      selection._tag === "Page" && selection.cursor?.name === field.name ? selection.cursor : undefined
    const own = selection._tag === "Page" ? { ...selection, cursor } : selection
    const share = bytesMax / 2 / (cursor === undefined ? tables.size : 1)
    return Object.assign(field, { table: snapshotTable(slot, { ...source, selection: own }, share) })
  })
  return { ...shown, fields }
}

/** Adds the actor's timers and latest events to its snapshot. */
export function withMessaging(snapshot: ActorSnapshot, status: ReplicaStatus | undefined): ActorSnapshot {
  const outbox = status?.messaging?.().outbox
  if (outbox === undefined || snapshot.status === "unavailable") return snapshot
  const { timers, timerCount, events, hasAllEvents } = actorMessagingOf(outbox, snapshot, LISTED_MAX)
  const truncated = [...snapshot.truncated]
  if (timerCount > timers.length) truncated.push(`${timerCount - timers.length} later timers are not shown.`)
  if (!hasAllEvents) truncated.push("Older events may exist, and are not shown.")
  return {
    ...snapshot,
    truncated,
    timers: timers.map((timer) => Object.assign(timer, { args: limitItem(timer.args) })),
    events: events.map((event) => Object.assign(event, { data: limitItem(event.data) })),
  }
}

function limitItem(bytes: Uint8Array): Uint8Array {
  return bytes.length > ITEM_BYTES_MAX ? encode(`(${bytes.length} bytes, too large to show)`) : bytes
}

function emptySnapshotOf({ type, key }: ActorName): ActorSnapshot {
  return {
    type,
    key,
    status: "absent",
    bytes: 0,
    digest: "",
    fields: [],
    truncated: [],
    timers: [],
    events: [],
  }
}
