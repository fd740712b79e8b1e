import { defineActor, DefinitionError, type Injector } from "@lockstep/actor"
import { GroupName } from "@lockstep/core"
import {
  type Connection,
  type GroupDescriptor,
  listGroups,
  LogUnavailable,
  openConnection,
} from "@lockstep/nats"
import type { ClassLocation } from "@lockstep/replication"
import {
  assignReplicaGroups,
  assignStoredGroups,
  groupFolderOf,
  purposeOf,
  type ReplicaClasses,
} from "../group/assignment.ts"
import type { GroupAssignment } from "../group/class-split.ts"
import { unlessLogUnavailable } from "../group/find-group.ts"
import { checkUnknownClasses, unknownClassesOf } from "../group/moved-classes.ts"
import { usesLog } from "../classes/hosting.ts"
import type { HostOptions } from "./host-options.ts"
import type { GroupHost } from "./running-host.ts"

/** The options for one of a replica's groups: `actors` and `dataDir` are that group's own. */
export interface GroupHostOptions extends HostOptions {
  readonly group: string
  readonly defaultGroup: string
  /** The classes of all groups. */
  readonly project: HostOptions["actors"]
  /** The classes of the other groups. */
  readonly elsewhere: ReadonlyArray<ClassLocation>
  /** The number of groups that share the process's memory. */
  readonly groupCount: number
  /** True if the replica has seen its log gone, and so must not start from its cached descriptor. */
  readonly isCacheStale?: boolean
  /** The dependencies that all groups of the replica share. Set when the replica joins the group. */
  readonly injector?: Injector
  /** Returns the other groups that the replica serves now. Set when the replica joins the group. */
  readonly otherGroups?: () => ReadonlyArray<GroupHost>
}

/** The groups that a replica hosts. */
export interface GroupPlan {
  readonly groups: ReadonlyArray<GroupHostOptions>
  /** Present if the groups of some classes are unknown, because the servers could not be asked. */
  readonly incomplete?: LogUnavailable
}

/** Creates a group, or describes it if it exists. */
export type CreateGroup = (connection: Connection, options: GroupHostOptions) => Promise<GroupDescriptor>

/** How long a replica waits for the log before it starts the groups that can do without. */
const LOG_TIMEOUT_MS = 1000

/**
 * Divides a replica's classes into groups. A replica that has hosted all its classes before finds their
 * groups in its own files, and asks no server. Rejects with DefinitionError, LogUnavailable, WrongBuild or TypeError.
 */
export async function planGroups(options: HostOptions, create: CreateGroup): Promise<GroupPlan> {
  const { actors, replica, dataDir, servers } = options
  const own = { actors, replica, dataDir, defaultGroup: GroupName(options.group ?? "main") }
  const stored = tryAssignStoredGroups(own)
  const offline = groupOptionsOf(options, stored?.groups ?? new Map())
  if (stored?.isCertain === true && unknownClassesOf(options, offline).length === 0)
    return completePlanOf(options, stored.groups)
  const canRunOffline = offline.some((one) => !one.actors.some(usesLog))
  const name = `lockstep-replica-${replica}`
  const connection = await openConnection({ ...options, name }, undefined, canRunOffline ? "messages" : "log")
  try {
    const assign = (): Promise<GroupAssignment> => assignReplicaGroups(connection, own)
    const lookup = Promise.all([assign(), listGroups(connection)])
    const found = await (canRunOffline ? unlessLogUnavailable(lookup, LOG_TIMEOUT_MS) : lookup)
    if (found === undefined) {
      const isComplete = [...(stored?.groups.values() ?? [])].flat().length === new Set(actors).size
      const incomplete = new LogUnavailable(
        servers,
        "could not look up the groups of new classes",
        "Check the NATS server logs.",
      )
      return { groups: offline, ...(!isComplete && { incomplete }) }
    }
    let [assigned, existing] = found
    await checkUnknownClasses(
      connection,
      { own: options, groups: groupOptionsOf(options, assigned) },
      existing,
    )
    // Replicas that list their classes in different orders may race for a name. The loser divides again.
    for (
      let left = assigned.size;
      left > 0 && !(await createInOrder(connection, groupOptionsOf(options, assigned), create));
      left--
    )
      assigned = await assign()
    return completePlanOf(options, assigned)
  } finally {
    await connection.close()
  }
}

/** Returns undefined if the files alone are ambiguous or contradict the classes. The servers may know more. */
function tryAssignStoredGroups(own: ReplicaClasses): ReturnType<typeof assignStoredGroups> | undefined {
  try {
    return assignStoredGroups(own)
  } catch (cause) {
    if (cause instanceof DefinitionError) return undefined
    throw cause
  }
}

function completePlanOf(options: HostOptions, assigned: GroupAssignment): GroupPlan {
  const groups = groupOptionsOf(options, assigned)
  if (groups.length > 0) return { groups }
  throw new TypeError(
    `Replica ${options.replica} has nothing to host: \`groups\` (LOCKSTEP_GROUPS) lists ${options.groups?.join(", ") || "no group"}, but its classes belong to ${[...assigned.keys()].join(", ")}.`,
  )
}

function groupOptionsOf(options: HostOptions, assigned: GroupAssignment): ReadonlyArray<GroupHostOptions> {
  const { dataDir, group: defaultGroup = "main" } = options
  const groups = [...assigned].filter(([group]) => options.groups?.includes(group) ?? true)
  const locations = [...assigned].flatMap(([group, actors]) =>
    actors.map((one) => ({ name: defineActor(one).type, group })),
  )
  return groups.map(([group, actors]) =>
    Object.assign(
      { ...options, group, actors, project: options.actors, defaultGroup, groupCount: groups.length },
      { elsewhere: locations.filter((one) => one.group !== group) },
      dataDir === undefined ? {} : { dataDir: groupFolderOf(dataDir, { group, defaultGroup }) },
    ),
  )
}

/** Creates several groups one by one. Returns false as soon as one turns out to exist for other classes. */
async function createInOrder(
  connection: Connection,
  groups: ReadonlyArray<GroupHostOptions>,
  create: CreateGroup,
): Promise<boolean> {
  for (const options of groups) {
    if (options.create === undefined || groups.length === 1) break
    const [wanted, { createdFor }] = [purposeOf(options.actors), await create(connection, options)]
    if (createdFor === undefined || createdFor.settings === wanted?.settings) continue
    if (!createdFor.classes.some((type) => wanted?.classes.includes(type))) return false
  }
  return true
}
