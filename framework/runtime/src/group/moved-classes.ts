import { readdirSync, statSync } from "node:fs"
import { basename, join } from "node:path"
import { type ActorClass, defineActor, WrongBuild } from "@lockstep/actor"
import { GroupName, ReplicaId } from "@lockstep/core"
import {
  type AcceptedRisk,
  type Connection,
  describeGroup,
  LogUnavailable,
  readHostedClasses,
} from "@lockstep/nats"
import { moveRefusalOf } from "../classes/class-data.ts"
import { isClassShapeArray } from "../classes/class-shape.ts"
import { agreeOnItems } from "../control/agree.ts"
import { encodeJsonFile, readJsonFile } from "../storage/json-file.ts"
import { replaceFileAtomically } from "../storage/synced.ts"
import { GROUPS_FOLDER } from "./assignment.ts"
import { isFoundByName, isNamedByProject } from "./group-names.ts"
import { askForHistories, namesIn } from "./history-exchange.ts"

/** The options of `host()` that the check reads. */
interface OwnFiles {
  readonly replica: string
  readonly group?: string
  readonly dataDir?: string
  readonly accept?: ReadonlyArray<AcceptedRisk>
}

/** The groups that a replica is about to host. */
type PlannedGroups = ReadonlyArray<{ readonly group: string; readonly actors: ReadonlyArray<ActorClass> }>

interface StartingReplica {
  readonly own: OwnFiles
  readonly groups: PlannedGroups
}

/** A class, and the group that a build gives it. */
interface Arrival {
  readonly type: string
  readonly to: string
}

/**
 * Ranks the signs that a class lives in a group: the group was created for it, has hosted it, or runs it now. Creation
 * counts least, because anyone can create a group before the deployment.
 */
const Evidence = { None: 0, Created: 1, Hosted: 2, Running: 3 } as const

/** A replica's history of one group. */
interface HistoryFile {
  readonly group: string
  readonly file: string
  readonly contents: Readonly<Record<string, unknown>>
  /** The classes that the replica has ever hosted in the group. */
  readonly known: ReadonlyArray<string>
  /** The classes whose current data is in the group. */
  readonly residents: ReadonlyArray<string>
}

/**
 * Throws WrongBuild if a class would start in another group than the one in which this replica has last hosted it.
 * It runs before any group starts, and counts nothing: the old group may lack a class that could read its files, and a
 * state machine's newest actors are only in the log. If the replica accepts the move, this records it instead.
 */
export function checkMovedClasses(own: OwnFiles, groups: PlannedGroups): void {
  const histories = readHistories(own)
  const arriving = arrivalsOf(groups).filter(
    ({ type, to }) => !histories.find(({ group }) => group === to)?.residents.includes(type),
  )
  for (const { group: from, file, contents, residents } of histories) {
    const moves = arriving.filter(({ type }) => residents.includes(type))
    const [move] = moves
    if (move === undefined) continue
    if (!acceptsMoves(own)) throw moveErrorOf(move, from)
    // A group that keeps another class rewrites its history when it starts.
    if (groups.some(({ group }) => group === from)) continue
    const moved = [...namesIn(contents["moved"]), ...moves.map(({ type }) => type)]
    replaceFileAtomically(file, encodeJsonFile({ ...contents, moved }))
  }
}

/** Returns the classes that the replica's files have never heard of, and whose past only others can know. */
export function unknownClassesOf(own: OwnFiles, groups: PlannedGroups): ReadonlyArray<Arrival> {
  if (acceptsMoves(own)) return []
  const known = new Set(readHistories(own).flatMap((history) => history.known))
  return arrivalsOf(groups).filter(({ type }) => !known.has(type))
}

/**
 * Rejects with WrongBuild if a class that the replica has never hosted lives in another group of its project. It covers
 * a replica with a new disk, and one that hosts only some groups. `existing` names the groups on the servers. Rejects
 * with LogUnavailable.
 */
export async function checkUnknownClasses(
  connection: Connection,
  { own, groups }: StartingReplica,
  existing: ReadonlyArray<string>,
): Promise<void> {
  const unknown = unknownClassesOf(own, groups)
  if (unknown.every(({ to }) => existing.every((name) => name === to))) return
  const found = await Promise.all(existing.map((name) => readResidents(connection, { own, groups }, name)))
  const project = found.filter((one) => one !== undefined)
  for (const { type, to } of unknown) {
    const here = project.find(({ group }) => group === to)?.evidence.get(type) ?? Evidence.None
    // An accepted move leaves the class in the records of both groups, and only running replicas tell which is current.
    const least = here === Evidence.Hosted ? here : here + 1
    const source = project.find(({ group, evidence }) => group !== to && (evidence.get(type) ?? 0) >= least)
    if (source !== undefined) throw moveErrorOf({ type, to }, source.group)
  }
}

/**
 * Returns the classes that most of a group's running replicas host, or else those that its metadata names, each with
 * its `Evidence`. Returns undefined for a group of another project.
 */
async function readResidents(
  connection: Connection,
  { own, groups }: StartingReplica,
  name: string,
): Promise<{ readonly group: string; readonly evidence: ReadonlyMap<string, number> } | undefined> {
  const [replica, defaultGroup] = [ReplicaId(own.replica), own.group ?? "main"]
  const isOwn = isFoundByName(name, defaultGroup)
  const group = await describeGroup(connection, GroupName(name)).catch((cause: unknown) => {
    if (isOwn && cause instanceof LogUnavailable) throw cause
    return undefined // it is being created or deleted, or it may be a damaged group of another project
  })
  if (group === undefined || !(isOwn || isNamedByProject(group, defaultGroup, connection))) return undefined
  const isMember =
    groups.some((one) => one.group === name) || group.rosters.some(({ voters }) => voters.includes(replica))
  // The servers let only the members of a signed group ask its voters.
  const mayAsk = isMember || group.authority === undefined
  const histories = mayAsk ? await askForHistories({ connection, group, replica }) : undefined
  if (histories === undefined || histories.size === 0) {
    const evidence = new Map<string, number>(
      group.createdFor?.classes.map((type) => [type, Evidence.Created]),
    )
    for (const type of await readHostedClasses(connection, group.group)) evidence.set(type, Evidence.Hosted)
    return { group: name, evidence }
  }
  const majority = Math.floor(histories.size / 2) + 1
  const hosted = agreeOnItems(histories, majority, { itemsOf: (history) => history.hosted, keyOf: String })
  return { group: name, evidence: new Map(hosted.map(({ first }) => [first, Evidence.Running])) }
}

function arrivalsOf(groups: PlannedGroups): ReadonlyArray<Arrival> {
  return groups.flatMap(({ group, actors }) =>
    actors.map((one) => ({ type: defineActor(one).type, to: group })),
  )
}

function acceptsMoves({ accept }: OwnFiles): boolean {
  return accept?.includes("removed-class-data") === true
}

function moveErrorOf({ type, to }: Arrival, from: string): WrongBuild {
  const { sentence, remedy } = moveRefusalOf({ type, from, to })
  return new WrongBuild(type, { sentence }, `${remedy} (LOCKSTEP_ACCEPT)`)
}

function readHistories({ dataDir, replica }: OwnFiles): ReadonlyArray<HistoryFile> {
  if (dataDir === undefined) return []
  const ending = `-${replica}.shapes`
  const files = [dataDir, ...pathsIn(join(dataDir, GROUPS_FOLDER))].flatMap(pathsIn)
  return files.flatMap((file) => {
    const contents = file.endsWith(ending) ? readJsonFile(file) : undefined
    const shapes = contents?.["shapes"]
    if (contents === undefined || !isClassShapeArray(shapes)) return []
    const gone = new Set([...namesIn(contents["removed"]), ...namesIn(contents["moved"])])
    const known = shapes.map(({ type }) => type)
    const residents = known.filter((type) => !gone.has(type))
    return { group: basename(file, ending), file, contents, known, residents }
  })
}

function pathsIn(folder: string): ReadonlyArray<string> {
  return statSync(folder, { throwIfNoEntry: false })?.isDirectory()
    ? readdirSync(folder).map((name) => join(folder, name))
    : []
}
