import { resolve } from "node:path"
import { type ActorClass, defineActor, rowContentsOf } from "@lockstep/actor"
import { invariant } from "@lockstep/core"
import {
  downloadLatestSnapshot,
  erasedActorsIn,
  replayErasures,
  type SurveyedPartition,
  votingPartitionsOf,
} from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import type { Erasure } from "@lockstep/replication"
import type { SnapshotRecord } from "@lockstep/runtime"
import { stringifyJson } from "@lockstep/runtime/dynamic"
import { readArchive } from "../backup/archive.ts"
import { annotationsOf } from "../data/exact-state.ts"
import { writeOutput } from "../data/output.ts"
import { jsonOfFields } from "../data/value.ts"
import { Deployment } from "../deployment/deployment.ts"
import { loadClasses } from "../project/classes.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"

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
    for (const partition of votingPartitionsOf({
      connection,
      mode: classes.mode,
      survey: await deployment.survey(),
    })) {
      const found = await findErasures(partition, actors, options.from).catch((cause: unknown) => {
        throw new Failure(
          "failed",
          `${manifest.group}/${partition.log.partition} cannot be replayed: ${errorMessageOf(cause)}.`,
          NEXT,
        )
      })
      for (const [name, erasure] of found) {
        counts[erasure ? "rebuilt" : "missing"]++
        printStderr(
          printable(
            `${name} ${erasure ? await write(erasure) : "is erased, but the replay has not met that."}`,
          ),
        )
      }
    }
  }
  printStderr(`Rebuilt ${formatCountOf(counts.rebuilt, "actor")}. The groups are unchanged.`)
  if (counts.missing > 0)
    throw new Failure("failed", `${formatCountOf(counts.missing, "actor")} could not be rebuilt.`, NEXT)
}

const NEXT =
  "pass --from a backup from before the erasure, and --old the code of that time (docs/operating/erased-actors.md)"

/** Returns the actors that are erased, or will be. An actor that has been overwritten since is left out. */
async function findErasures(
  partition: SurveyedPartition,
  actors: ReadonlyArray<ActorClass>,
  archive: string | undefined,
): Promise<ReadonlyMap<string, Erasure | undefined>> {
  const found = new Map<string, Erasure | undefined>()
  for await (const record of downloadLatestSnapshot(partition))
    for (const actor of erasedActorsIn(record)) found.set(nameOf(actor), undefined)
  const isWhole = partition.survey.logs[partition.log.partition]?.firstSeq === 1
  let start: AsyncIterable<SnapshotRecord> | undefined = downloadLatestSnapshot(partition)
  if (found.size > 0 && archive !== undefined) start = snapshotIn(archive, partition)
  else if (found.size > 0 && isWhole) start = undefined
  for (const erasure of await replayErasures(partition, actors, start))
    if (erasure.isOverwritten) found.delete(nameOf(erasure))
    else if (erasure.seq === undefined || found.has(nameOf(erasure))) found.set(nameOf(erasure), erasure)
  return found
}

async function* snapshotIn(archive: string, { log }: SurveyedPartition): AsyncGenerator<SnapshotRecord> {
  let [group, partition] = ["", -1]
  for await (const record of readArchive(archive)) {
    if (record._tag === "Partition") partition = record.partition
    if (record._tag === "Group") group = record.group
    else if (group === log.group && partition === log.partition) yield record
  }
}

/** Writes the actor's line, and returns what the operator should know of it. */
async function write({ type, key, row, seq, loss, isSameBuild }: Erasure): Promise<string> {
  const { version, ...contents } = rowContentsOf(row)
  invariant("fields" in contents, "a salvaged row has fields")
  const state = jsonOfFields(contents.fields)
  await writeOutput(
    `${stringifyJson({ class: type, key, version, state, unchecked: true, ...annotationsOf(contents.fields, state) })}\n`,
  )
  return [
    seq === undefined ? "cannot be stored by the next checkpoint." : `was erased at entry ${seq}.`,
    loss && `Check ${loss}, which was not data.`,
    !isSameBuild && "Check all its fields, because the group ran other code than this replay.",
  ]
    .filter(Boolean)
    .join(" ")
}

function nameOf({ type, key }: Pick<Erasure, "type" | "key">): string {
  return `${type} ${JSON.stringify(key)}`
}
