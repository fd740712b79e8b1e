import { existsSync, readFileSync } from "node:fs"
import { dirname, join } from "node:path"
import { Epoch, GroupName, Malformed, ReplicaId, type Roster, unlessMalformed } from "@lockstep/core"
import type { GroupDescriptor, GroupPurpose } from "@lockstep/nats"
import { encodeJsonFile, readJsonFile } from "../storage/json-file.ts"
import { replaceFileAtomically } from "../storage/synced.ts"
import { createPrivateFolder } from "../storage/private-files.ts"

/**
 * A copy of the group's configuration, stored in a replica's `dataDir`. The original is in the log's
 * metadata. If the replication mode stores no data in the log, the copy lets the replica start while the log
 * is unavailable.
 */
export class GroupDescriptorCache {
  readonly #file: string

  constructor(directory: string, of: { readonly group: GroupName; readonly replica: ReplicaId }) {
    this.#file = join(directory, `${of.group}-${of.replica}.group`)
  }

  /** Returns the cached descriptor. Returns undefined if it is missing or damaged, and the replica then needs the log. */
  read(): GroupDescriptor | undefined {
    const fields = readJsonFile(this.#file)
    return fields && unlessMalformed(() => decodeGroupDescriptor(Buffer.from(JSON.stringify(fields))))
  }

  /** Replaces the cached descriptor. The write is durable on return. */
  write(group: GroupDescriptor): void {
    const text = encodeJsonFile(group)
    if (existsSync(this.#file) && readFileSync(this.#file, "utf8") === text) return
    createPrivateFolder(dirname(this.#file))
    replaceFileAtomically(this.#file, text)
  }
}

/** Encodes a group descriptor as JSON, for replies to clients. */
export function encodeGroupDescriptor(group: GroupDescriptor): string {
  return `${JSON.stringify(group, undefined, 2)}\n`
}

/** Parses and validates a group descriptor. Throws Malformed if it is invalid. */
export function decodeGroupDescriptor(bytes: Uint8Array): GroupDescriptor {
  const text = Buffer.from(bytes).toString()
  try {
    const given = JSON.parse(text) as GroupDescriptor // each field is validated below
    const [replicas, rosters] = [given.replicas.map(ReplicaId), given.rosters.map(rosterOf)]
    const logIds = given.logIds.map(String)
    const partitions = positiveCount(given.partitions)
    if (rosters.length !== partitions || logIds.length !== partitions)
      throw new RangeError(
        "invalid group settings cached on disk: each partition must have exactly one log id and one member list",
      )
    return Object.freeze({
      group: GroupName(given.group),
      replicas,
      rosters,
      partitions,
      ...(given.tags === true && { tags: true }),
      ...(given.isDevelopment === true && { isDevelopment: true }),
      logIds,
      ...(typeof given.authority === "string" && { authority: given.authority }),
      ...(given.semantics !== undefined && { semantics: positiveCount(given.semantics) }),
      entryBytesMax: positiveCount(given.entryBytesMax),
      checkpointEveryBatches: positiveCount(given.checkpointEveryBatches),
      // JSON encodes Infinity as null
      checkpointEveryBytes: positiveCount(given.checkpointEveryBytes ?? Number.POSITIVE_INFINITY),
      ...(given.createdFor !== undefined && { createdFor: purposeOf(given.createdFor) }),
    })
  } catch {
    throw new Malformed(`invalid group descriptor: ${text.slice(0, 200)}`)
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

function purposeOf({ mode, settings, classes, namedUnder }: GroupPurpose): GroupPurpose {
  return {
    mode: String(mode),
    settings: String(settings),
    classes: classes.map(String),
    ...(typeof namedUnder === "string" && { namedUnder }),
  }
}

function positiveCount(value: number): number {
  if (typeof value === "number" && value >= 1) return value
  throw new RangeError(
    `invalid group settings cached on disk: expected a count of at least 1; got ${String(value)}`,
  )
}
