import { type ActorClass, defineActor, findUnfitTransaction } from "@lockstep/actor"
import { ReplicaId } from "@lockstep/core"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { placementObstacleOf, placementRulesOf, type ReplicationMode } from "@lockstep/replication"
import { guardProcess } from "lockstep"
import { importActors } from "../bundle/release.ts"
import {
  copiesPerZoneMaxOf,
  type Manifest,
  type ManifestReplica,
  type ManifestServer,
  zoneOf,
} from "../manifest/manifest.ts"
import { firstWorkersOf } from "../manifest/workers.ts"

/** The size of the largest roster. */
const UNPLACED_REPLICAS_MAX = 64

/** The actor classes exported by the manifest's `actors` module. */
export interface LoadedClasses {
  readonly actors: ReadonlyArray<ActorClass>
  /** The replication mode of the actor class that needs the largest quorum. */
  readonly mode: ReplicationMode
}

/**
 * Imports the manifest's `actors` module. Throws a `Failure` if it cannot be loaded or exports no classes.
 */
export async function loadClasses(manifest: Manifest): Promise<LoadedClasses> {
  const { actors: module, placeOf } = manifest
  guardProcess() // install the guard before the classes load, as a replica does
  try {
    const { actors } = (await importActors(manifest)) as Partial<LoadedClasses> // `defineActor` checks each
    if (Array.isArray(actors) && actors.length > 0) return describeClasses(actors)
  } catch (cause) {
    if (cause instanceof Failure) throw cause
    const message = `${placeOf("actors")}: ${module} cannot be loaded: ${errorMessageOf(cause)}`
    throw new Failure("usage", message, "build your project, then run the same command again")
  }
  const message = `${placeOf("actors")}: ${module} does not export an \`actors\` array of classes.`
  throw new Failure("usage", message, "add this line to the actors module: export const actors = [YourClass]")
}

/** Pairs a non-empty list of classes with the mode that needs the largest quorum. */
export function describeClasses(actors: ReadonlyArray<ActorClass>): LoadedClasses {
  return {
    actors,
    mode: actors.map(modeOf).reduce((most, mode) => (mode.quorum > most.quorum ? mode : most)),
  }
}

/**
 * Checks that the deployment can tolerate as many faults as each actor class declares. Returns one message
 * per shortfall: too few replicas, too few log copies, or too many of either in one zone. A transaction whose scope
 * does not fit the partitions is a shortfall too.
 */
export function findFaultToleranceGaps(manifest: Manifest, { actors }: LoadedClasses): ReadonlyArray<string> {
  const { voters } = manifest
  return actors.flatMap((actorClass) => {
    const ofReplicas =
      voters !== undefined && isPlaceable(actorClass)
        ? findPoolGap(manifest, actorClass, voters)
        : findReplicaGap(manifest, actorClass)
    const gaps = [ofReplicas, findLogGap(manifest, actorClass), findScopeGap(manifest, actorClass)]
    return gaps.filter((gap) => gap !== undefined)
  })
}

function findScopeGap(manifest: Manifest, actorClass: ActorClass): string | undefined {
  const unfit = findUnfitTransaction([defineActor(actorClass)], manifest)
  return (
    unfit &&
    `${manifest.placeOf("partitions")}: group ${manifest.group} has ${manifest.partitions} partitions and hosts ${unfit.actorClass}.${unfit.member}, but ${unfit.problem}: ${unfit.remedy}`
  )
}

/** Whether `voters` applies to the class's mode. */
export function isPlaceable(actorClass: ActorClass): boolean {
  return ["votes", "primary"].includes(modeOf(actorClass).traits.decides)
}

function findPoolGap(
  { replicas, placeOf }: Manifest,
  actorClass: ActorClass,
  voters: number,
): string | undefined {
  const [{ name }, mode] = [actorClass, modeOf(actorClass)]
  if (voters < mode.replicas)
    return `${placeOf("voters")}: ${name} needs ${mode.replicas} voters for each partition, but the manifest sets ${voters}`
  const pool = replicas.map((one) => ({ name: ReplicaId(one.name), host: one.host, zone: zoneOf(one) }))
  const obstacle = placementObstacleOf(pool, placementRulesOf(mode, voters))
  return obstacle && `${placeOf("replicas")}: class ${name} cannot be placed, because ${obstacle}`
}

/** Checks a group without placement, in which every replica hosts every partition. */
function findReplicaGap(manifest: Manifest, actorClass: ActorClass): string | undefined {
  const [{ name }, mode] = [actorClass, modeOf(actorClass)]
  const [replicas, faults, place] = [firstWorkersOf(manifest), faultsOf(mode), manifest.placeOf("replicas")]
  if (replicas.length < mode.replicas)
    return `${place}: ${name} needs ${mode.replicas} replicas, but the manifest lists ${replicas.length}`
  if (replicas.length > UNPLACED_REPLICAS_MAX)
    return `${place}: group ${manifest.group} has ${replicas.length} replicas, but a group without voters may have at most ${UNPLACED_REPLICAS_MAX}: ${isPlaceable(actorClass) ? "set voters, or " : ""}list fewer in groups.${manifest.group}.replicas`
  // with voting, replicas may be lost as long as a quorum remains
  const spare = mode.traits.decides === "votes" ? replicas.length - mode.quorum : faults
  const { zone, size } = largestZone(replicas)
  if (faults === 0 || size <= spare) return undefined
  return `${place}: zone ${zone} holds ${size} replicas, but class ${name} survives the loss of only ${spare}: spread the replicas over more zones`
}

function findLogGap({ log, existingCluster, placeOf }: Manifest, actorClass: ActorClass): string | undefined {
  const [{ name }, mode] = [actorClass, modeOf(actorClass)]
  const faults = faultsOf(mode)
  if (!mode.uses.includes("log") || faults === 0) return undefined
  const copies = Math.min(2 * faults + 1, mode.traits.decides === "votes" ? 5 : 3)
  if (log.copies < copies)
    return `${placeOf("log", "copies")}: class ${name} needs ${copies} log copies for the fault tolerance that its replication mode declares, but the manifest specifies ${log.copies}`
  if (existingCluster !== undefined) return undefined
  const [{ zone, size }, held] = [largestZone(log.servers), copiesPerZoneMaxOf(log.servers, log.copies)]
  if (2 * held >= log.copies)
    return `${placeOf("log", "servers")}: zone ${zone} may hold ${held} of the log's ${log.copies} copies, so losing that zone would make class ${name} unavailable: spread the servers over more zones`
  if (2 * size < log.servers.length) return undefined
  return `${placeOf("log", "servers")}: zone ${zone} holds ${size} of the ${log.servers.length} servers, but JetStream needs a majority of all servers, so losing that zone would make class ${name} unavailable: add servers to the other zones`
}

/** Returns how many replicas can be lost without losing an acknowledged write. */
function faultsOf({ traits, replicas, quorum, holders }: ReplicationMode): number {
  if (traits.decides === "votes") return replicas - quorum
  return traits.decides === "primary" ? replicas - 1 : holders - 1
}

function largestZone(all: ReadonlyArray<ManifestServer | ManifestReplica>): {
  readonly zone: string
  readonly size: number
} {
  const zones = [...Map.groupBy(all, zoneOf)].map(([zone, { length }]) => ({ zone, size: length }))
  return zones.reduce((largest, other) => (other.size > largest.size ? other : largest))
}

function modeOf(actorClass: ActorClass): ReplicationMode {
  return defineActor(actorClass).mode as ReplicationMode // a host rejects any other mode
}
