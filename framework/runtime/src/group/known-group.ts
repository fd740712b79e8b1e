import { existsSync, mkdirSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { Epoch, GroupName, Malformed, ReplicaId, type Roster } from "@lockstep/core"
import type { GroupDescriptor } from "@lockstep/nats"
import { replaceNow } from "../storage/synced.ts"

/**
 * What a replica last knew of its group, in a file of its folder. Where the log holds none of its data, the replica can begin with that while the
 * log is away.
 */
export class KnownGroup {
  readonly #file: string

  constructor(directory: string, of: { readonly group: GroupName; readonly replica: ReplicaId }) {
    this.#file = join(directory, `${of.group}-${of.replica}.group`)
  }

  /** Undefined where it was never known. Throws Malformed. */
  read(): GroupDescriptor | undefined {
    return existsSync(this.#file) ? decodeGroup(readFileSync(this.#file)) : undefined
  }

  /** On return it is on the disk. */
  write(group: GroupDescriptor): void {
    const text = encodeGroup(group)
    if (existsSync(this.#file) && readFileSync(this.#file, "utf8") === text) return
    mkdirSync(dirname(this.#file), { recursive: true })
    replaceNow(this.#file, text)
  }
}

/** For the disk, and for callers who ask a replica. */
export function encodeGroup(group: GroupDescriptor): string {
  return `${JSON.stringify(group, undefined, 2)}\n`
}

/** Throws Malformed. */
export function decodeGroup(bytes: Uint8Array): GroupDescriptor {
  const text = Buffer.from(bytes).toString()
  try {
    const given = JSON.parse(text) as GroupDescriptor // each part of it is checked here
    const [replicas, rosters] = [given.replicas.map(ReplicaId), given.rosters.map(rosterOf)]
    const logIds = given.logIds.map(String)
    const partitions = count(given.partitions)
    if (rosters.length !== partitions || logIds.length !== partitions)
      throw new RangeError("a partition has one log, and one roster")
    return Object.freeze({
      group: GroupName(given.group),
      replicas,
      rosters,
      partitions,
      logIds,
      ...(typeof given.authority === "string" && { authority: given.authority }),
      ...(given.semantics !== undefined && { semantics: count(given.semantics) }),
      entryBytesMax: count(given.entryBytesMax),
      checkpointEveryBatches: count(given.checkpointEveryBatches),
      checkpointEveryBytes: count(given.checkpointEveryBytes ?? Number.POSITIVE_INFINITY), // JSON has no infinity
    })
  } catch {
    throw new Malformed(`this does not say what a group is: ${text.slice(0, 200)}`)
  }
}

function rosterOf({ epoch, voters, standbys, previous }: Roster): Roster {
  return {
    epoch: Epoch(epoch),
    voters: voters.map(ReplicaId),
    standbys: standbys.map(ReplicaId),
    ...(previous && { previous: previous.map(ReplicaId) }),
  }
}

function count(value: number): number {
  if (typeof value === "number" && value >= 1) return value
  throw new RangeError(`${String(value)} counts nothing`)
}
