import { resolve } from "node:path"
import { pathToFileURL } from "node:url"
import { type ActorClass, define } from "@lockstep/actor"
import type { ReplicationMode } from "@lockstep/replication"
import { guardProcess } from "lockstep"
import { Failure, reasonOf } from "../failure.ts"
import { type Manifest, type Replica, type Server, zoneOf } from "./manifest.ts"

/** The classes of a manifest. */
export interface Classes {
  readonly actors: ReadonlyArray<ActorClass>
  /** Of them all, the one that needs most equal answers. */
  readonly mode: ReplicationMode
}

/** Throws a Failure. */
export async function loadClasses({ folder, actors: module, placeOf }: Manifest): Promise<Classes> {
  guardProcess() // as in a replica: before the classes
  try {
    const { actors } = (await import(pathToFileURL(resolve(folder, module)).href)) as Partial<Classes> // `define` checks each
    const [mode] = (Array.isArray(actors) ? actors : []).map(modeOf).toSorted((a, b) => b.quorum - a.quorum)
    if (actors !== undefined && mode !== undefined) return { actors, mode }
  } catch (cause) {
    const message = `${placeOf("actors")}: ${module} cannot be loaded: ${reasonOf(cause)}`
    throw new Failure("usage", message, "build your project, and run the same command again")
  }
  const message = `${placeOf("actors")}: ${module} exports no list of classes as \`actors\`.`
  throw new Failure("usage", message, "write there: export const actors = [YourClass]")
}

/** Where what runs is weaker than what its classes promise. */
export function weaknesses({ replicas, log, placeOf }: Manifest, { actors }: Classes): ReadonlyArray<string> {
  return actors.flatMap((actorClass) => {
    const [{ name }, mode] = [actorClass, modeOf(actorClass)]
    const faults = faultsOf(mode)
    // of replicas that vote, so many may be lost that a quorum is left
    const spare = mode.traits.decides === "votes" ? replicas.length - mode.quorum : faults
    const [crowded, crowdedLog] = [largestZone(replicas), largestZone(log.servers)]
    const copies = Math.min(2 * faults + 1, mode.traits.decides === "votes" ? 5 : 3)
    const found: Array<string> = []
    if (replicas.length < mode.replicas)
      found.push(
        `${placeOf("replicas")}: ${name} needs ${mode.replicas} replicas, and there are ${replicas.length}`,
      )
    else if (faults > 0 && crowded.size > spare)
      found.push(
        `${placeOf("replicas")}: zone ${crowded.zone} holds ${crowded.size} replicas, and ${name} survives the loss of ${spare}: use more zones`,
      )
    if (!mode.uses.includes("log") || faults === 0) return found
    if (log.copies < copies)
      found.push(
        `${placeOf("log", "copies")}: ${name} promises to survive faults that a log with ${log.copies} of ${copies} copies does not`,
      )
    else if (2 * crowdedLog.size >= log.copies)
      found.push(
        `${placeOf("log", "servers")}: zone ${crowdedLog.zone} may hold ${crowdedLog.size} of the log's ${log.copies} copies, so it would stop ${name}: use more zones`,
      )
    return found
  })
}

/** How many replicas may be lost, and nothing that was answered with them. */
function faultsOf({ traits, replicas, quorum, holders }: ReplicationMode): number {
  if (traits.decides === "votes") return replicas - quorum
  return traits.decides === "primary" ? replicas - 1 : holders - 1
}

function largestZone(all: ReadonlyArray<Server | Replica>): { readonly zone: string; readonly size: number } {
  const zones = [...Map.groupBy(all, zoneOf)].map(([zone, { length }]) => ({ zone, size: length }))
  return zones.reduce((largest, other) => (other.size > largest.size ? other : largest))
}

function modeOf(actorClass: ActorClass): ReplicationMode {
  return define(actorClass).mode as ReplicationMode // a host refuses any other
}
