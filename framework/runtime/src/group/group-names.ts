import { digest, GroupName, ReplicaId } from "@lockstep/core"
import type { Connection, GroupPurpose } from "@lockstep/nats"
import { BUILT_IN_MODE_KINDS } from "@lockstep/replication"

/**
 * Returns the name of a group for classes that name no group and cannot join the default group, such as
 * `shop-multi-master`. `ordinal` counts from 1, and distinguishes incompatible settings of one kind of mode.
 * Stored data depends on these names, so they never change.
 */
export function derivedGroupName(defaultGroup: string, kind: string, ordinal = 1): GroupName {
  const suffix = kind.replaceAll(/[^\w-]/g, "-").slice(0, KIND_LENGTH_MAX)
  return GroupName(`${stemOf(defaultGroup)}-${suffix}${ordinal === 1 ? "" : `-${ordinal}`}`)
}

/**
 * Returns the kind of mode that `name` was derived for, or undefined if `name` is not derived from
 * `defaultGroup`. Recognises the built-in modes and `otherKinds`.
 */
export function derivedKindOf(
  name: string,
  defaultGroup: string,
  otherKinds: ReadonlyArray<string>,
): string | undefined {
  return [...BUILT_IN_MODE_KINDS, ...otherKinds].find((kind) => {
    const first = derivedGroupName(defaultGroup, kind)
    return name.startsWith(first) && /^(-([2-9]|[1-9]\d))?$/.test(name.slice(first.length))
  })
}

/** Whether a client finds the group by the name of the default group alone. */
export function isFoundByName(group: string, defaultGroup: string): boolean {
  return group === defaultGroup || derivedKindOf(group, defaultGroup, []) !== undefined
}

/** Whether a class of this project has named the group. Another project may share the account, but not the authority. */
export function isNamedByProject(
  {
    createdFor,
    authority,
  }: { readonly createdFor?: GroupPurpose | undefined; readonly authority?: string | undefined },
  defaultGroup: string,
  { key }: Pick<Connection, "key">,
): boolean {
  const isNamed = [defaultGroup, "*"].includes(createdFor?.namedUnder ?? "")
  return isNamed && (authority === undefined || authority === key?.issued?.authority)
}

// 40 + 1 + 20 + 3 characters for the ordinal make 64, the limit of a group's name.
const STEM_LENGTH_MAX = 40
const KIND_LENGTH_MAX = 20

/** Shortens a long name. The digest keeps names with a common beginning apart. */
function stemOf(name: string): string {
  if (name.length <= STEM_LENGTH_MAX) return name
  return `${name.slice(0, STEM_LENGTH_MAX - 9)}-${digest(Buffer.from(name)).slice(0, 8)}`
}

/** Validates a group's replica names. Throws TypeError if the list is empty or has duplicates. */
export function parseReplicaIds(names: ReadonlyArray<string>): ReadonlyArray<ReplicaId> {
  if (!Array.isArray(names))
    throw new TypeError(`Replica names must be an array; got ${JSON.stringify(names)}.`)
  if (names.length === 0 || new Set(names).size < names.length)
    throw new TypeError(
      `A group needs at least one replica, and replica names must be unique; got: ${names.join(", ") || "none"}.`,
    )
  return names.map(ReplicaId)
}
