import { statSync } from "node:fs"
import { resolve } from "node:path"
import { type ActorClass, defineActor, idempotencyKeysOf, rowContentsOf } from "@lockstep/actor"
import { invariant, partitionOf } from "@lockstep/core"
import {
  downloadLatestSnapshot,
  erasedActorsIn,
  replayErasures,
  type ReplayOrigin,
  type SurveyedPartition,
  votingPartitionsOf,
} from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import type { Erasure } from "@lockstep/replication"
import { readErased, type SnapshotRecord } from "@lockstep/runtime"
import { stringifyJson } from "@lockstep/runtime/dynamic"
import { readArchive } from "../backup/archive.ts"
import { annotationsOf } from "../data/exact-state.ts"
import { writeOutput } from "../data/output.ts"
import { jsonOfFields } from "../data/value.ts"
import { Deployment } from "../deployment/deployment.ts"
import { loadClasses } from "../project/classes.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { recordingIn } from "./recording.ts"

interface RescueOptions {
  readonly manifest: string
  readonly old: string | undefined
  readonly from: string | undefined
  readonly timeoutMs: number
}

/** Runs `lockstep rescue`. It changes nothing, and requests no checkpoint. */
export async function rescueActors(options: RescueOptions): Promise<void> {
  process.env["TZ"] = "UTC" // replicas always run in UTC
  await using deployments = await Deployment.openAll(
    await Deployment.readProject(options.manifest),
    options.timeoutMs,
  )
  const counts = { rebuilt: 0, missing: 0 }
  for (const deployment of deployments) {
    const { connection, classes, manifest } = deployment
    const old =
      options.old &&
      (await loadClasses({ ...manifest, actors: resolve(options.old), placeOf: () => "--old" }))
    const types = new Set(classes.actors.map((one) => defineActor(one).type))
    const actors = (old || classes).actors.filter((one) => types.has(defineActor(one).type))
    const partitions = votingPartitionsOf({
      connection,
      mode: classes.mode,
      survey: await deployment.survey(),
    })
    const found = await findErasures(partitions, actors, options.from).catch((cause: unknown) => {
      throw new Failure("failed", `${manifest.group} cannot be replayed: ${errorMessageOf(cause)}.`, NEXT)
    })
    for (const [name, erasure] of found) {
      counts[erasure ? "rebuilt" : "missing"]++
      if (erasure) await writeOutput(lineOf(erasure))
      printStderr(describeErasure(name, erasure))
    }
  }
  printStderr(`Rebuilt ${formatCountOf(counts.rebuilt, "actor")}. The groups are unchanged.`)
  if (counts.missing > 0)
    throw new Failure("failed", `${formatCountOf(counts.missing, "actor")} could not be rebuilt.`, NEXT)
}

const NEXT =
  "pass --from a folder with a replica's *.erased-1 files. Without those, pass a backup from before the erasure, and --old the code of that time (docs/operating/erased-actors.md)"

/** Returns the actors that are erased, or will be. An actor that has been overwritten since is left out. */
export async function findErasures(
  partitions: ReadonlyArray<SurveyedPartition>,
  actors: ReadonlyArray<ActorClass>,
  from: string | undefined,
): Promise<ReadonlyMap<string, Erasure | undefined>> {
  const found = new Map<string, Erasure | undefined>()
  for (const partition of partitions)
    for (const name of await erasedNamesIn(downloadLatestSnapshot(partition))) found.set(name, undefined)
  const hasErased = found.size > 0
  // A split moves actors to later partitions, whose logs lack their erasure.
  let earlier: ReadonlyArray<Erasure> = await savedIn(from, partitions[0]?.log.group ?? "")
  for (const partition of partitions) {
    const { log, survey } = partition
    const replay = (
      origin: ReplayOrigin = { snapshot: downloadLatestSnapshot(partition) },
    ): Promise<ReadonlyArray<Erasure>> => replayErasures(partition, actors, { ...origin, earlier })
    const origin = hasErased ? await originOf(partition, from) : undefined
    earlier = await replay(origin).catch((cause: unknown) => {
      if (origin === undefined) throw cause
      printStderr(
        printable(
          `Warning: the past of ${log.group}/${log.partition} cannot be replayed: ${errorMessageOf(cause)}.`,
        ),
      )
      return replay()
    })
    for (const erasure of earlier) {
      if (partitionOf(erasure, { partitions: survey.rosters.length, tags: survey.tags }) !== log.partition)
        continue
      if (erasure.isOverwritten) found.delete(nameOf(erasure))
      else if (erasure.seq === undefined || found.has(nameOf(erasure))) found.set(nameOf(erasure), erasure)
    }
  }
  return found
}

export async function erasedNamesIn(snapshot: ReplayOrigin["snapshot"]): Promise<ReadonlySet<string>> {
  const names = new Set<string>()
  for await (const record of snapshot ?? [])
    for (const actor of erasedActorsIn(record)) names.add(nameOf(actor))
  return names
}

async function savedIn(from: string | undefined, group: string): Promise<ReadonlyArray<Erasure>> {
  const saved = from !== undefined && statSync(from).isDirectory() ? await readErased(from, group) : []
  if (saved.length > 0)
    printStderr(
      "Warning: a saved state is outdated if the group was restored since, or if its actor was erased again after you copied the files.",
    )
  return Array.from(saved, (one) => ({ ...one, isSameBuild: true }))
}

/** Returns undefined if nothing precedes the partition's latest checkpoint. */
async function originOf(
  partition: SurveyedPartition,
  from: string | undefined,
): Promise<ReplayOrigin | undefined> {
  if (from === undefined)
    return partition.survey.logs[partition.log.partition]?.firstSeq === 1 ? {} : undefined
  if (statSync(from).isDirectory()) return recordingIn(from, partition)
  await using records = snapshotIn(from, partition)
  return (await records.next()).done ? undefined : { snapshot: snapshotIn(from, partition) }
}

async function* snapshotIn(archive: string, { log }: SurveyedPartition): AsyncGenerator<SnapshotRecord> {
  let [group, partition] = ["", -1]
  for await (const record of readArchive(archive)) {
    if (record._tag === "Partition") partition = record.partition
    if (record._tag === "Group") group = record.group
    else if (group === log.group && partition === log.partition) yield record
  }
}

/** Returns the actor's line for `lockstep import`. */
export function lineOf({ type, key, row, seq }: Erasure): string {
  const { version, ...contents } = rowContentsOf(row)
  invariant("fields" in contents, "a salvaged row has fields")
  const state = jsonOfFields(contents.fields)
  const idempotencyKeys = Buffer.from(idempotencyKeysOf(row)).toString("base64")
  const rescued = { idempotencyKeys, ...(seq === undefined && { foreseen: true }) }
  return `${stringifyJson({ class: type, key, version, state, unchecked: true, ...annotationsOf(contents.fields, state), rescued })}\n`
}

export function describeErasure(name: string, erasure: Erasure | undefined): string {
  if (erasure === undefined) return printable(`${name} is erased, but the replay has not met that.`)
  const { seq, loss, hasOverflowed, isSameBuild } = erasure
  const parts = [
    name,
    seq === undefined ? "cannot be stored by the next checkpoint." : `was erased no later than entry ${seq}.`,
    loss && `Check ${loss}, which was not data.`,
    hasOverflowed && "Undo the changes of its last command, which overflowed the stack.",
    !isSameBuild && "Check all its fields, because the group ran other code than this replay.",
  ]
  return printable(parts.filter(Boolean).join(" "))
}

function nameOf({ type, key }: Pick<Erasure, "type" | "key">): string {
  return `${type} ${JSON.stringify(key)}`
}
