import { decode, digest as digestOf } from "@lockstep/core"
import { type ActorSnapshot, decodeField } from "@lockstep/runtime"
import { toJson, treeOf } from "@lockstep/runtime/dynamic"
import { compareNames } from "../../text/figures.ts"
import { differenceOf, differencesAt, MISSING, pathOfField } from "./field-diff.ts"
import type { ActorCopy, FieldDifference, JsonForm, StateComparison, UnreadCopy } from "./report.ts"
import { groupValues } from "./value-text.ts"

/** A snapshot, with the replica that has sent it. */
export interface ReplicaSnapshot extends ActorSnapshot {
  readonly replica: string
}

const DIFFERENCES_MAX = 100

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

function areEqual(copies: ReadonlyArray<ActorSnapshot>): boolean {
  return new Set(copies.map(({ status, digest }) => `${status} ${digest}`)).size === 1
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
        : `The copies of ${names} are equal${at}.`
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
  const hidden = copies.some(({ lacksFields }) => lacksFields === true)
    ? "(fields that are not shown)"
    : present.length === 0
      ? "(reason)"
      : "(results kept for idempotency keys) or (sharing between fields)"
  return differing(hidden, ({ digest }) => `digest ${digest.slice(0, 8)}`)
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
  const fields = snapshot.fields.map((field) => [field.name, jsonFormOf(treeOf(decodeField(field)))])
  return {
    replica,
    status,
    ...(detail !== undefined && { detail }),
    ...(position !== undefined && { position }),
    ...(version !== undefined && { version }),
    ...(status === "present" && { fields: Object.fromEntries(fields) }),
    bytes,
    truncated,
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
