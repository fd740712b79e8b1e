import { type ActorClass, defineActor } from "@lockstep/actor"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import type { ReplicationMode } from "@lockstep/replication"
import { guardProcess } from "lockstep"
import { importActors } from "../bundle/release.ts"
import { type Manifest, type ManifestReplica, type ManifestServer, zoneOf } from "../manifest/manifest.ts"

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
 * per shortfall: too few replicas, too few log copies, or too many of either in one zone.
 */
export function findFaultToleranceGaps(
  { replicas, log, existingCluster, placeOf }: Manifest,
  { actors }: LoadedClasses,
): ReadonlyArray<string> {
  return actors.flatMap((actorClass) => {
    const [{ name }, mode] = [actorClass, modeOf(actorClass)]
    const faults = faultsOf(mode)
    // with voting, replicas may be lost as long as a quorum remains
    const spare = mode.traits.decides === "votes" ? replicas.length - mode.quorum : faults
    const [crowded, crowdedLog] = [largestZone(replicas), largestZone(log.servers)]
    const copies = Math.min(2 * faults + 1, mode.traits.decides === "votes" ? 5 : 3)
    const found: Array<string> = []
    if (replicas.length < mode.replicas)
      found.push(
        `${placeOf("replicas")}: ${name} needs ${mode.replicas} replicas, but the manifest lists ${replicas.length}`,
      )
    else if (faults > 0 && crowded.size > spare)
      found.push(
        `${placeOf("replicas")}: zone ${crowded.zone} holds ${crowded.size} replicas, but class ${name} survives the loss of only ${spare}: spread the replicas over more zones`,
      )
    if (!mode.uses.includes("log") || faults === 0) return found
    if (log.copies < copies)
      found.push(
        `${placeOf("log", "copies")}: class ${name} needs ${copies} log copies for the fault tolerance that its replication mode declares, but the manifest specifies ${log.copies}`,
      )
    else if (existingCluster === undefined && 2 * crowdedLog.size >= log.copies)
      found.push(
        `${placeOf("log", "servers")}: zone ${crowdedLog.zone} may hold ${crowdedLog.size} of the log's ${log.copies} copies, so losing that zone would make class ${name} unavailable: spread the servers over more zones`,
      )
    return found
  })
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
