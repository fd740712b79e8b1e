import { LogUnavailable, UnknownGroup } from "@lockstep/nats"
import { compactGroupOver } from "@lockstep/operator"
import { Failure } from "@lockstep/operator/text"
import { Deployment } from "../deployment/deployment.ts"
import { describeMissingGroup } from "../deployment/missing-group.ts"
import { selectNames } from "../deployment/replica-selection.ts"
import { print } from "../subcommand.ts"

/** Runs `lockstep compact`. A group that cannot be compacted does not hold up the others. */
export async function compact(options: {
  readonly manifest: string
  readonly groups: ReadonlyArray<string>
  readonly timeoutMs: number
}): Promise<void> {
  await using all = await Deployment.openAll(
    await Deployment.readProject(options.manifest),
    options.timeoutMs,
  )
  const names = selectNames(
    "--group",
    options.groups,
    all.map(({ manifest }) => manifest.group),
  )
  const incomplete: Array<string> = []
  for (const deployment of all.filter(({ manifest }) => names.includes(manifest.group))) {
    const { group } = deployment.manifest
    const remains = await remainsAfterCompacting(deployment)
    print(`${group}: ${remains.length === 0 ? "compacted" : "incomplete"}`)
    // Parts of these sentences come from replicas.
    for (const sentence of remains) print(`  ${sentence.replaceAll(/\p{Cc}/gu, " ")}`)
    if (remains.length > 0) incomplete.push(group)
  }
  if (incomplete.length > 0)
    throw new Failure(
      "unfinished",
      `the erasure is incomplete: data of deleted actors may remain in ${incomplete.join(", ")}.`,
      "remove the causes above, then run the same command again",
    )
}

async function remainsAfterCompacting(deployment: Deployment): Promise<ReadonlyArray<string>> {
  const { connection, manifest, classes, timeoutMs } = deployment
  try {
    return (await compactGroupOver(connection, { group: manifest.group, mode: classes.mode, timeoutMs }))
      .remains
  } catch (cause) {
    if (cause instanceof UnknownGroup) return [describeMissingGroup(manifest).message]
    if (cause instanceof LogUnavailable) return [cause.detail]
    throw cause
  }
}
