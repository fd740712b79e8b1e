import { resolve } from "node:path"
import { type ActorClass, defineActor, idempotencyKeysOf, rowContentsOf } from "@lockstep/actor"
import { GroupName, invariant, partitionOf } from "@lockstep/core"
import { describeGroup } from "@lockstep/nats"
import { blockerIn } from "@lockstep/operator"
import {
  downloadLatestSnapshot,
  replayErasures,
  type ReplayOrigin,
  type SurveyedPartition,
  votingPartitionsOf,
  erasedNamesIn,
  erasedNameOf,
} from "@lockstep/operator/earlier"
import { throwIfBlocked } from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import type { Erasure } from "@lockstep/replication"
import { stringifyJson } from "@lockstep/runtime/dynamic"
import { annotationsOf } from "../data/exact-state.ts"
import { writeOutput } from "../data/output.ts"
import { jsonOfFields } from "../data/value.ts"
import { Deployment } from "../deployment/deployment.ts"
import { loadClasses } from "../project/classes.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import { findRecordings } from "./recording.ts"
import { RescueSources } from "./rescue-sources.ts"

interface RescueOptions {
  readonly manifest: string
  readonly old: string | undefined
  readonly from: ReadonlyArray<string>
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
    const survey = await deployment.surveyExisting()
    throwIfBlocked(blockerIn(survey, "snapshot"))
    const partitions = votingPartitionsOf({ connection, mode: classes.mode, survey })
    const sources = new RescueSources(options.from, await describeGroup(connection, GroupName(survey.group)))
    const found = await findErasures(partitions, actors, sources).catch((cause: unknown) => {
      throw new Failure("failed", `${manifest.group} cannot be replayed: ${errorMessageOf(cause)}.`, NEXT)
    })
    const missing = sources.missingFiles(survey)
    if (found.size > 0 && sources.hasFolder && missing.length > 0)
      throw new Failure(
        "refused",
        printable(
          `the rescued states could be outdated, because --from has no current copy of ${missing.join(", ")}.`,
        ),
        "copy all *.erased-1 files from the replicas' data directories, and run the same command again",
      )
    for (const [name, erasure] of found) {
      counts[erasure ? "rebuilt" : "missing"]++
      if (erasure) await writeOutput(lineOf(erasure))
      printStderr(describeErasure(name, erasure))
    }
  }
  printStderr(`Rebuilt ${formatCountOf(counts.rebuilt, "actor")}. The groups are unchanged.`)
  if (counts.missing === 0) return
  const kept = [...new Set(deployments.flatMap(({ manifest }) => findRecordings(manifest.group)))]
  const isUnread = kept.some((folder) => !options.from.some((path) => resolve(path) === folder))
  throw new Failure(
    "failed",
    `${formatCountOf(counts.missing, "actor")} could not be rebuilt.`,
    isUnread
      ? printable(
          `Lockstep 0.3.0 has left recordings, so first try --from ${kept.join(" --from ")}. Otherwise ${NEXT}`,
        )
      : NEXT,
  )
}

const NEXT =
  "pass --from a folder with the replicas' *.erased-1 files, and --old the code of that time. If that is not enough, also pass --from a backup from before the erasure (docs/reference/erased-actors.md)"

/** Returns the actors that are erased, or will be. An actor that has been overwritten since is left out. */
export async function findErasures(
  partitions: ReadonlyArray<SurveyedPartition>,
  actors: ReadonlyArray<ActorClass>,
  sources: RescueSources,
): Promise<ReadonlyMap<string, Erasure | undefined>> {
  const found = new Map<string, Erasure | undefined>()
  for (const name of await erasedNamesIn(...partitions.map(downloadLatestSnapshot)))
    found.set(name, undefined)
  const failures: Array<string> = []
  const hasErased = found.size > 0
  // A split moves actors to later partitions, whose logs lack their erasure.
  let earlier =
    hasErased && partitions[0] ? await savedErasures(partitions[0], actors, sources, failures) : []
  for (const partition of partitions) {
    const { log, survey } = partition
    const replay = (
      origin: ReplayOrigin = { snapshot: downloadLatestSnapshot(partition) },
    ): Promise<ReadonlyArray<Erasure>> => replayErasures(partition, actors, { ...origin, earlier })
    const origin = hasErased ? await sources.originOf(partition) : undefined
    earlier = await replay(origin).catch((cause: unknown) => {
      if (origin === undefined) throw cause
      printStderr(failedReplayWarningOf(`the past of ${log.group}/${log.partition}`, cause))
      return replay()
    })
    for (const erasure of earlier.toSorted((a, b) => orderOf(a) - orderOf(b))) {
      if (partitionOf(erasure, { partitions: survey.rosters.length, tags: survey.tags }) !== log.partition)
        continue
      if (erasure.isOverwritten) found.delete(erasedNameOf(erasure))
      else if (erasure.seq === undefined || found.has(erasedNameOf(erasure)))
        found.set(erasedNameOf(erasure), erasure)
    }
  }
  if ([...found.values()].includes(undefined)) failures.forEach((one) => printStderr(one))
  return found
}

/** Returns the erasures that need no entry of the group's present logs. Adds a warning to `failures` for each failed replay. */
async function savedErasures(
  access: SurveyedPartition,
  actors: ReadonlyArray<ActorClass>,
  sources: RescueSources,
  failures: Array<string>,
): Promise<ReadonlyArray<Erasure>> {
  const all: Array<Erasure> = []
  for await (const one of sources.savedActors()) all.push(one)
  for await (const { partition, ...origin } of sources.replacedLogs())
    try {
      for (const one of await replayErasures(
        { ...access, log: { ...access.log, partition } },
        actors,
        origin,
      ))
        all.push({ ...one, isBeforeRestore: true })
    } catch (cause) {
      failures.push(
        failedReplayWarningOf(`the log of ${access.log.group}/${partition} before its restore`, cause),
      )
    }
  return all
}

function failedReplayWarningOf(what: string, cause: unknown): string {
  return printable(`Warning: ${what} cannot be replayed: ${errorMessageOf(cause)}.`)
}

/** The last erasure of an actor counts. */
function orderOf({ seq = Number.MAX_SAFE_INTEGER, isBeforeRestore }: Erasure): number {
  return isBeforeRestore ? seq - Number.MAX_SAFE_INTEGER : seq
}

/** Returns the actor's line for `lockstep import`. */
export function lineOf({ type, key, row, seq, isBeforeRestore }: Erasure): string {
  const { version, ...contents } = rowContentsOf(row)
  invariant("fields" in contents, "a salvaged row has fields")
  const state = jsonOfFields(contents.fields)
  const idempotencyKeys = Buffer.from(idempotencyKeysOf(row)).toString("base64")
  const rescued = {
    idempotencyKeys,
    ...(seq === undefined && { foreseen: true }),
    ...(isBeforeRestore && { beforeRestore: true }),
  }
  return `${stringifyJson({ class: type, key, version, state, unchecked: true, ...annotationsOf(contents.fields, state), rescued })}\n`
}

function describeErasure(name: string, erasure: Erasure | undefined): string {
  if (erasure === undefined) return printable(`${name} is erased, and the replay began after its erasure.`)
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
