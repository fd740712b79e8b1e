import { resolve } from "node:path"
import { type CandidateBuild, candidateBuildOf } from "@lockstep/runtime"
import { Deployment } from "../apply/deployment.ts"
import { hasExactlyTheseVoters, activeBuildIdsOf } from "../apply/readiness.ts"
import { Failure } from "../failure.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { GroupStatusSnapshot } from "../status/survey.ts"
import { print, printStderr } from "../subcommand.ts"
import { checkAcceptFlagValues, type BuildComparisonOptions, compareNewBuildWithRunning } from "./gate.ts"
import { checkRestartTemplate } from "./restart.ts"
import { outdatedReplicas, runRollingRestart } from "./rollout.ts"
import { checkClassChanges } from "./shapes.ts"

interface UpgradeOptions extends BuildComparisonOptions {
  readonly manifest: string
  readonly old: string | undefined
  readonly restart: string | undefined
  readonly timeoutMs: number
  readonly dryRun: boolean
}

/**
 * Runs `lockstep upgrade`: moves all replicas to the build in the manifest. No state is kept between runs, so
 * the same command also resumes or rolls back a partial upgrade.
 */
export async function upgradeGroup(options: UpgradeOptions): Promise<void> {
  process.env["TZ"] = "UTC" // replicas always run in UTC
  const { manifest, classes } = await Deployment.read(options.manifest)
  checkAcceptFlagValues(options.accept, classes)
  checkRestartTemplate(options.restart, manifest)
  const candidate = await candidateBuildOf(classes.actors, process.env["LOCKSTEP_BUILD"] || undefined)
  const build = candidate.build.digest.slice(0, 8)
  await using deployment = await Deployment.open({ manifest, classes }, options.timeoutMs)
  const { names } = deployment
  const survey = await deployment.survey()
  checkRollable(deployment, survey)
  await checkClassChanges(deployment, survey, options.old)
  const executing = activeBuildIdsOf(survey)
  const engine = survey.replicas.find((one) => one.engine !== candidate.build.parts.get("Node"))?.engine
  if (engine !== undefined)
    printStderr(
      `The replicas run Node ${engine}, but this command runs Node ${process.versions.node}. The upgrade expects every restarted replica to use the same Node version as this command, so restart the replicas with Node ${process.versions.node}.`,
    )
  if (classes.mode.traits.decides !== "votes")
    printStderr(
      `Skipping the comparison of the old and new code's results: in mode ${classes.mode.kind}, replicas do not publish results (votes) to compare against.`,
    )
  else if (executing.size !== 1 || !executing.has(build)) {
    // each restart takes a checkpoint, so on a resumed upgrade an idle group has no calls left to compare
    const hasBegun = outdatedReplicas(names, build, survey).length < names.length
    const stated =
      options.old === undefined ? undefined : await loadRunningBuild(deployment, options.old, executing)
    await compareNewBuildWithRunning(deployment, candidate, {
      ...options,
      stated,
      ...(hasBegun && { minCalls: 0 }),
    })
  }
  if (options.dryRun) {
    for (const name of outdatedReplicas(names, build, survey)) print(`restart ${name}`)
    return printStderr("Dry run: nothing was changed.")
  }
  await runRollingRestart(deployment, { build, template: options.restart })
  print(`${manifest.group} runs build ${build}`)
}

function checkRollable({ names, classes: { mode } }: Deployment, survey: GroupStatusSnapshot): void {
  if (!hasExactlyTheseVoters(names, survey))
    throw refusal(
      "the replicas listed in the manifest are not the group's current voting members",
      "lockstep apply",
    )
  if (
    survey.replicas.length > 0 &&
    !survey.replicas.some((one) => one.mode.kind === mode.kind && one.mode.quorum === mode.quorum)
  )
    throw refusal(
      "the new code declares a different replication mode or quorum size than the running group uses",
      "keep the current mode and quorum, or create a new group",
    )
  if (mode.storage === "shards")
    throw refusal(
      "a group with erasure-coded checkpoints does not support rolling upgrades",
      "upgrade the group with the upgradeSchema() function instead (docs/guides/new-version.md)",
    )
}

/**
 * Loads the actors module given by `--old`. Throws unless the module is exactly the build (code version) that
 * the replicas run. The upgrade check uses this module in place of the running replicas: the check compares
 * the new build's results with this module's results.
 */
async function loadRunningBuild(
  { manifest }: Deployment,
  module: string,
  executing: ReadonlySet<string>,
): Promise<CandidateBuild> {
  const { actors } = await loadClasses({ ...manifest, actors: resolve(module), placeOf: () => "--old" })
  const old = await candidateBuildOf(actors)
  const build = old.build.digest.slice(0, 8)
  if (executing.has(build)) return old
  throw refusal(
    `the module passed with --old is not the code that the replicas run: with this Node version its build id is ${build}, but the replicas report ${[...executing].join(" and ") || "none"}`,
    "pass --old a copy of the actors module that the replicas run now, or omit --old",
  )
}

function refusal(why: string, next: string): Failure {
  return new Failure("refused", `${why}. Nothing was changed.`, next)
}
