import type { ActorClass } from "@lockstep/actor"
import type { Connection } from "@lockstep/nats"
import { assignGroups, possibleGroupsOf } from "@lockstep/runtime"
import {
  describeClasses,
  findFaultToleranceGaps,
  isPlaceable,
  type LoadedClasses,
  loadClasses,
} from "./classes.ts"
import { findLinkErrors, resolveLinks } from "../manifest/links.ts"
import { groupNamesOf, type Manifest, manifestOfGroup } from "../manifest/manifest.ts"
import { findMemoryErrors, withFittedLimits } from "../manifest/memory.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"
import { firstWorkersOf, hasWorkers } from "../manifest/workers.ts"

/** A manifest together with its classes, which may belong to several groups. */
export interface Project {
  /**
   * The manifest, with an entry in `groups` for every group that a class may belong to. Not all of them will
   * exist: the group of a class that names none depends on the groups that the servers already have. Its
   * `links` join those groups.
   */
  readonly manifest: Manifest
  readonly actors: ReadonlyArray<ActorClass>
}

/** One group of a project: the manifest narrowed to that group, and the group's classes. */
export interface ProjectGroup {
  readonly manifest: Manifest
  readonly classes: LoadedClasses
}

/** Loads the manifest's classes, without connecting. Throws a `Failure` if they cannot be loaded. */
export async function loadProject(manifest: Manifest): Promise<Project> {
  return projectOf(manifest, (await loadClasses(manifest)).actors)
}

/** Like {@link loadProject}, for classes that are already loaded. */
export function projectOf(manifest: Manifest, actors: ReadonlyArray<ActorClass>): Project {
  const possible = possibleGroupsOf(actors, manifest.group)
  const names = [...possible.keys()]
  throwIfManifestErrors(
    Object.keys(manifest.groups)
      .filter((name) => !names.includes(name) && !name.startsWith(`${manifest.group}-`))
      .map(
        (name) =>
          `${manifest.placeOf("groups", name)}: no class belongs to group ${name}; expected one of ${names.join(", ")}`,
      ),
  )
  throwIfManifestErrors([...findLinkErrors(manifest, actors)])
  const groups = { ...Object.fromEntries(names.map((name) => [name, {}])), ...manifest.groups }
  const unplacedGroups = [manifest.group, ...names].filter(
    (name) => possible.get(name)?.some(isPlaceable) !== true,
  )
  throwIfManifestErrors(
    names
      .filter((name) => unplacedGroups.includes(name))
      .flatMap((name) => findMisplacedVoters(manifest, name)),
  )
  const links = resolveLinks(manifest, actors)
  const fitted = withFittedLimits({ ...manifest, groups, unplacedGroups, links }, actors)
  return { manifest: fitted, actors }
}

/**
 * Returns one message for each way in which the manifest tolerates fewer faults than a class declares. A class
 * passes if one of its possible groups suits it. {@link findProjectGroups} finds the actual group. Idle workers, and limits
 * that exceed the memory, count as gaps too.
 */
export function findProjectGaps({ manifest, actors }: Project): ReadonlyArray<string> {
  const possible = [...possibleGroupsOf(actors, manifest.group)]
  const ofClasses = actors.flatMap((actorClass) => {
    const gaps = possible
      .filter(([, classes]) => classes.includes(actorClass))
      .map(([name]) => findFaultToleranceGaps(manifestOfGroup(manifest, name), describeClasses([actorClass])))
    return gaps.some(({ length }) => length === 0) ? [] : (gaps[0] ?? [])
  })
  return [...new Set(ofClasses), ...findIdleWorkers(manifest), ...findMemoryErrors(manifest, actors)]
}

/** Returns one message for each replica whose further workers belong to no group. */
function findIdleWorkers(manifest: Manifest): ReadonlyArray<string> {
  const members = groupNamesOf(manifest).flatMap((name) => manifestOfGroup(manifest, name).replicas)
  const used = new Set(members.map(({ firstWorker }) => firstWorker))
  return firstWorkersOf(manifest).flatMap(({ name, workers = 1 }, i) =>
    workers === 1 || used.has(name)
      ? []
      : `${manifest.placeOf("replicas", i, "workers")}: only the first worker of ${name} would have work, because none of its groups is placed: set voters for a stateMachine or primaryBackup group, or remove workers`,
  )
}

/** Asks the servers which group each class belongs to. The result includes groups that are yet to be created. */
export async function findProjectGroups(
  { manifest, actors }: Project,
  connection: Connection,
): Promise<ReadonlyArray<ProjectGroup>> {
  const assigned = [...(await assignGroups(connection, actors, manifest.group))]
  // a numbered group, such as `shop-primary-backup-2`, keeps its name after the group before it loses its classes
  throwIfManifestErrors(
    assigned
      .filter(([name]) => !groupNamesOf(manifest).includes(name))
      .map(
        ([name]) =>
          `${manifest.placeOf("groups")}: group ${name} holds data of the project: add \`${name}: {}\` to groups`,
      ),
  )
  return assigned.map(([name, classes]) => projectGroupOf(manifest, name, classes))
}

/** Narrows a project's manifest to a group whose classes are known. Throws a `Failure` if it does not suit their mode. */
function projectGroupOf(manifest: Manifest, name: string, actors: ReadonlyArray<ActorClass>): ProjectGroup {
  const [narrowed, classes] = [manifestOfGroup(manifest, name), describeClasses(actors)]
  if (actors.some(isPlaceable)) return { manifest: narrowed, classes }
  throwIfManifestErrors(findMisplacedVoters(manifest, name))
  // Only the servers know the mode of a mixed project's default group, so `render` has given it to every worker.
  if (hasWorkers(narrowed))
    throwIfManifestErrors([
      `${manifest.placeOf("voters")}: every worker would host the default group ${name}, whose mode has no placement: set voters under groups instead, for each stateMachine or primaryBackup group, and run lockstep render again`,
    ])
  return { manifest: { ...narrowed, voters: undefined }, classes }
}

/** Returns a message if a group whose mode has no placement sets `voters`. */
function findMisplacedVoters({ groups, placeOf }: Manifest, name: string): ReadonlyArray<string> {
  if (groups[name]?.voters === undefined) return []
  return [
    `${placeOf("groups", name, "voters")}: group ${name} cannot have voters, because only stateMachine and primaryBackup groups are placed: remove the setting`,
  ]
}
