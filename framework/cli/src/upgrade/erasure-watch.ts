import { appendFileSync, rmSync } from "node:fs"
import { basename } from "node:path"
import { describeGroup } from "@lockstep/nats"
import {
  type SurveyedPartition,
  votingPartitionsOf,
  erasedSince,
  keepRecording,
  mayErase,
  recordAll,
  stageAfter,
} from "@lockstep/operator/readers"
import { errorMessageOf, Failure, formatCountOf } from "@lockstep/operator/text"
import { checkStoredValues } from "../doctor/stored-values.ts"
import { describeErasure, findErasures, lineOf } from "../rescue/rescue.ts"
import { RescueSources } from "../rescue/sources.ts"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import type { GroupUpgrade } from "./plan.ts"
import { loadRunningBuild } from "./running-build.ts"

/**
 * Runs an upgrade, and rebuilds the actors that the old version erases meanwhile. The gate cannot foresee the calls that
 * follow it, and nothing can keep that version from its checkpoints.
 */
export async function rescuingErased(
  all: ReadonlyArray<GroupUpgrade>,
  old: string | undefined,
  upgrade: () => Promise<void>,
): Promise<void> {
  const groups = all.filter(({ deployment, before }) => mayErase(deployment.classes.mode, before))
  if (groups.length === 0) return await upgrade()
  using recording = await recordAll(
    (await Promise.all(groups.map(partitionsOf))).flat(),
    "stop the callers, and pass --skip-recording",
  )
  const { folder } = recording
  printStderr(
    `Recording the logs in ${folder} until the upgrade ends, in case the old version erases an actor.`,
  )
  const [upgraded] = await Promise.allSettled([upgrade()])
  const failure = await rescue(groups, old, folder).then(
    (erased) => {
      if (upgraded.status === "rejected" && stageAfter(upgraded.reason) === "unknown") keepRecording(folder)
      else rmSync(folder, { recursive: true })
      return erased
    },
    (cause: unknown) =>
      new Failure(
        "unfinished",
        `the old version may have erased actors: ${errorMessageOf(cause)}.`,
        `run lockstep rescue --from ${folder} --old <the old module>, and then delete that folder`,
      ),
  )
  if (upgraded.status === "rejected") {
    if (failure !== undefined) printStderr(`Warning: ${failure.message} Next: ${failure.next}`)
    throw upgraded.reason
  }
  if (failure !== undefined) throw failure
}

/** Names the erased actors that no recording covers, such as those of an upgrade that was killed. */
export async function warnOfErased({ deployment, before }: GroupUpgrade): Promise<void> {
  if (before.replicas.every(({ salvages }) => salvages !== undefined)) return
  const { connection, classes } = deployment
  const all = await checkStoredValues({ connection, mode: classes.mode, survey: await deployment.survey() })
  for (const [remedy, same] of Map.groupBy(
    all.filter((one) => "found" in one),
    (one) => one.remedy,
  )) {
    for (const { found } of same) printStderr(printable(`Warning: ${found}`))
    printStderr(`Next: ${remedy}`)
  }
}

async function rescue(
  groups: ReadonlyArray<GroupUpgrade>,
  old: string | undefined,
  folder: string,
): Promise<Failure | undefined> {
  const file = `${basename(folder)}.jsonl`
  let count = 0
  for (const group of groups)
    for (const partition of await partitionsOf(group)) {
      const erased = await erasedSince(folder, [partition])
      if (erased.size === 0) continue
      const { actors } = (await loadRunningBuild(group, old)) ?? group.candidate
      const sources = new RescueSources(
        [folder],
        await describeGroup(partition.connection, partition.log.group),
      )
      for (const [name, erasure] of await findErasures([partition], actors, sources)) {
        if (!erased.has(name)) continue
        if (erasure === undefined)
          throw new Error(printable(`the replay does not show the erasure of ${name}`))
        appendFileSync(file, lineOf(erasure), { mode: 0o600, flush: true })
        printStderr(describeErasure(name, erasure))
        count++
      }
    }
  if (count === 0) return undefined
  return new Failure(
    "unfinished",
    `the old version has erased ${formatCountOf(count, "actor")}. ${file} has the last state of each.`,
    `once the new version runs, check the file, and run lockstep import ${file}`,
  )
}

async function partitionsOf({ deployment }: GroupUpgrade): Promise<ReadonlyArray<SurveyedPartition>> {
  const { connection, classes } = deployment
  return votingPartitionsOf({ connection, mode: classes.mode, survey: await deployment.survey() })
}
