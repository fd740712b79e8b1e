import { existsSync, readdirSync } from "node:fs"
import { join } from "node:path"
import { type ActorClass, defineActor } from "@lockstep/actor"
import { type Connection, type GroupPurpose, listGroups } from "@lockstep/nats"
import { compatibleSetsOf, type GroupAssignment, type GroupFacts, splitClasses } from "./class-split.ts"
import {
  mergeFacts,
  readLoggedFacts,
  readRecordedFacts,
  readReportedFacts,
  readStoredFacts,
} from "./group-facts.ts"
import { derivedGroupName, derivedKindOf } from "./group-names.ts"
import { checkCompatibleModes, sharedSettingsOf } from "../classes/hosting.ts"

/**
 * Returns every group that the classes may be assigned to, with the classes that may be there. Needs no
 * server. A class that names no group is listed under the default group and under its derived groups, because
 * the choice depends on which groups exist. So the classes of one entry need not share a mode.
 */
export function possibleGroupsOf(actors: ReadonlyArray<ActorClass>, defaultGroup: string): GroupAssignment {
  const sets = compatibleSetsOf(actors.filter(namesNoGroup))
  const groups = new Map<string, Array<ActorClass>>()
  for (const actorClass of new Set(actors)) {
    const { group, mode } = defineActor(actorClass)
    const derived = sets
      .filter(([first]) => defineActor(first).mode.kind === mode.kind)
      .map((_, index) => derivedGroupName(defaultGroup, mode.kind, index + 1))
    for (const name of group === undefined ? [defaultGroup, ...derived] : [group])
      groups.set(name, [...(groups.get(name) ?? []), actorClass])
  }
  return groups
}

/**
 * Returns the group of each class, given the groups on the servers. Includes groups that do not exist yet:
 * create them in the order of the result, each with its classes as `actors`. Changes nothing.
 *
 * Rejects with LogUnavailable, or with DefinitionError if a class has changed its kind of mode or its data
 * cannot be located.
 */
export async function assignGroups(
  connection: Connection,
  actors: ReadonlyArray<ActorClass>,
  defaultGroup: string,
): Promise<GroupAssignment> {
  const known = await readFamily(connection, actors, defaultGroup)
  return splitClasses(actors, defaultGroup, await investigate(connection, actors, known))
}

/** The classes and the files of one replica. */
export interface ReplicaClasses {
  readonly actors: ReadonlyArray<ActorClass>
  readonly defaultGroup: string
  readonly replica: string
  readonly dataDir: string | undefined
}

/** Like {@link assignGroups}, for a replica, which also consults its own files. */
export async function assignReplicaGroups(
  connection: Connection,
  own: ReplicaClasses,
): Promise<GroupAssignment> {
  const { actors, defaultGroup } = own
  const recorded = await readFamily(connection, actors, defaultGroup)
  const known = new Map<string, GroupFacts>(recorded)
  for (const [group, stored] of readStoredFamily(own, (name) => recorded.get(name)?.logId))
    known.set(group, mergeFacts(recorded.get(group) ?? stored, stored))
  const hasChoice =
    compatibleSetsOf(actors).length > 1 || [...known.keys()].some((name) => name !== defaultGroup)
  // Server permissions may forbid a replica to ask, so it asks only about a group whose mode matters and is unknown.
  const unknown = new Map([...known].filter(([, { kind }]) => hasChoice && kind === undefined))
  const unlocated = actors.filter((actorClass) => !isLocated(actorClass, known))
  return splitClasses(
    actors,
    defaultGroup,
    new Map([...known, ...(await investigate(connection, unlocated, unknown))]),
  )
}

/**
 * Returns the groups of those classes that name a group or that the replica has hosted before. Needs no
 * server. `isCertain` is true if that covers every class. Any other class joins a class with the same
 * settings, or else is left out.
 */
export function assignStoredGroups(own: ReplicaClasses): {
  readonly groups: GroupAssignment
  readonly isCertain: boolean
} {
  const known = readStoredFamily(own, () => undefined)
  const groups = [...splitClasses(own.actors, own.defaultGroup, known)]
  return {
    groups: new Map(groups.filter(([group, classes]) => known.has(group) || !classes.some(namesNoGroup))),
    isCertain: own.actors.every((actorClass) => isLocated(actorClass, known)),
  }
}

/**
 * Returns the folder for a replica's files of one group. The default group uses `dataDir` itself. No other
 * entry there can be named `groups`, because all other names contain a dot or a hyphen. A group keeps its
 * folder when another group becomes the default.
 */
export function groupFolderOf(
  dataDir: string,
  { group, defaultGroup }: { readonly group: string; readonly defaultGroup: string },
): string {
  const own = join(dataDir, GROUPS_FOLDER, group)
  if (existsSync(own)) return own
  if (group === defaultGroup) return dataDir
  const files = existsSync(dataDir) ? readdirSync(dataDir) : []
  return files.some((file) => file.startsWith(`${group}-0-`)) ? dataDir : own
}

export const GROUPS_FOLDER = "groups"

/**
 * Returns what a new group records about its classes, or undefined if there are none. Throws DefinitionError
 * if the classes cannot share a group.
 */
export function purposeOf(actors: ReadonlyArray<ActorClass>, defaultGroup = "*"): GroupPurpose | undefined {
  const [first] = actors
  if (first === undefined) return undefined
  for (const actorClass of actors) checkCompatibleModes(actorClass, first)
  const { mode } = defineActor(first)
  const classes = actors.map((actorClass) => defineActor(actorClass).type).toSorted()
  return {
    mode: mode.kind,
    settings: sharedSettingsOf(mode),
    classes,
    ...(!actors.every(namesNoGroup) && { namedUnder: defaultGroup }),
  }
}

function namesNoGroup(actorClass: ActorClass): boolean {
  return defineActor(actorClass).group === undefined
}

function isLocated(actorClass: ActorClass, known: ReadonlyMap<string, GroupFacts>): boolean {
  const { type, group } = defineActor(actorClass)
  return group !== undefined || [...known.values()].some(({ classes }) => classes.includes(type))
}

/** Reads the records of the default group and of the groups derived from it, as far as they exist. */
async function readFamily(
  connection: Connection,
  actors: ReadonlyArray<ActorClass>,
  defaultGroup: string,
): Promise<ReadonlyMap<string, GroupFacts & { readonly logId?: string | undefined }>> {
  if (!actors.some(namesNoGroup)) return new Map()
  const family = familyOf(await listGroups(connection), { actors, defaultGroup })
  const records = await Promise.all(family.map(({ group }) => readRecordedFacts(connection, group)))
  return new Map(
    family.flatMap(({ group, kind }, index) => {
      const record = records[index]
      return record === undefined ? [] : [[group, { ...record, kind: record.kind ?? kind }] as const]
    }),
  )
}

function readStoredFamily(
  own: ReplicaClasses,
  logIdOf: (group: string) => string | undefined,
): ReadonlyMap<string, GroupFacts> {
  const { dataDir, defaultGroup, replica } = own
  if (dataDir === undefined) return new Map()
  const parent = join(dataDir, GROUPS_FOLDER)
  return new Map(
    familyOf(existsSync(parent) ? readdirSync(parent) : [], own).flatMap(({ group, kind }) => {
      const folder = groupFolderOf(dataDir, { group, defaultGroup })
      const stored = readStoredFacts(folder, { group, replica, logId: logIdOf(group) })
      return stored === undefined ? [] : [[group, { ...stored, kind }] as const]
    }),
  )
}

/** Returns the default group, and those of `names` that are derived from it, with their kinds of mode. */
function familyOf(
  names: ReadonlyArray<string>,
  { actors, defaultGroup }: Pick<ReplicaClasses, "actors" | "defaultGroup">,
): ReadonlyArray<{ readonly group: string; readonly kind?: string | undefined }> {
  const kinds = actors.map((actorClass) => defineActor(actorClass).mode.kind)
  const derived = names.map((group) => ({ group, kind: derivedKindOf(group, defaultGroup, kinds) }))
  return [{ group: defaultGroup }, ...derived.filter(({ kind }) => kind !== undefined)]
}

/** Asks the running replicas and the logs, unless the facts already locate every class. */
async function investigate(
  connection: Connection,
  actors: ReadonlyArray<ActorClass>,
  known: ReadonlyMap<string, GroupFacts>,
): Promise<ReadonlyMap<string, GroupFacts>> {
  if (actors.every((actorClass) => isLocated(actorClass, known))) return known
  const complete = async ([group, facts]: readonly [string, GroupFacts]): Promise<[string, GroupFacts]> => {
    const reported = mergeFacts(facts, await readReportedFacts(connection, group))
    const isOpen = reported.kind === undefined && reported.log === undefined && reported.classes.length === 0
    return [group, isOpen ? mergeFacts(reported, await readLoggedFacts(connection, group)) : reported]
  }
  return new Map(await Promise.all([...known].map(complete)))
}
