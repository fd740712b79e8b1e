import { resolve } from "node:path"
import { type Candidate, candidateOf } from "@lockstep/runtime"
import { Deployment } from "../apply/deployment.ts"
import { areVoters, executingBuilds } from "../apply/readiness.ts"
import { Failure } from "../failure.ts"
import { loadClasses } from "../manifest/classes.ts"
import type { Survey } from "../status/survey.ts"
import { print, tell } from "../verb.ts"
import { checkAccepted, type GateOptions, passGate } from "./gate.ts"
import { checkTemplate } from "./restart.ts"
import { outdated, roll } from "./rollout.ts"
import { checkClassChanges } from "./shapes.ts"

interface UpgradeOptions extends GateOptions {
  readonly manifest: string
  readonly old: string | undefined
  readonly restart: string | undefined
  readonly timeoutMs: number
  readonly dryRun: boolean
}

/** Brings all replicas to the build that the manifest names. It remembers nothing, so it also goes on, and back, from wherever they are. */
export async function upgradeGroup(options: UpgradeOptions): Promise<void> {
  process.env["TZ"] = "UTC" // as in every replica
  const { manifest, classes } = await Deployment.read(options.manifest)
  checkAccepted(options.accept, classes)
  checkTemplate(options.restart, manifest)
  const candidate = await candidateOf(classes.actors, process.env["LOCKSTEP_BUILD"] || undefined)
  const build = candidate.build.digest.slice(0, 8)
  await using deployment = await Deployment.open({ manifest, classes }, options.timeoutMs)
  const { names } = deployment
  const survey = await deployment.survey()
  checkRollable(deployment, survey)
  await checkClassChanges(deployment, survey, options.old)
  const executing = executingBuilds(survey)
  const engine = survey.replicas.find((one) => one.engine !== candidate.build.parts.get("Node"))?.engine
  if (engine !== undefined)
    tell(
      `Replicas run Node ${engine}. They must come back with this command's, ${process.versions.node}: it is a part of the build.`,
    )
  if (classes.mode.traits.decides !== "votes")
    tell(`There is no gate: ${classes.mode.kind} has no votes to compare with.`)
  else if (executing.size !== 1 || !executing.has(build)) {
    // restarts leave a fresh checkpoint, behind which a quiet group has no call
    const hasBegun = outdated(names, build, survey).length < names.length
    const stated =
      options.old === undefined ? undefined : await loadStated(deployment, options.old, executing)
    await passGate(deployment, candidate, { ...options, stated, ...(hasBegun && { minCalls: 0 }) })
  }
  if (options.dryRun) {
    for (const name of outdated(names, build, survey)) print(`restart ${name}`)
    return tell("Nothing was changed: this was a dry run.")
  }
  await roll(deployment, { build, template: options.restart })
  print(`${manifest.group} runs build ${build}`)
}

function checkRollable({ names, classes: { mode } }: Deployment, survey: Survey): void {
  if (!areVoters(names, survey)) throw refusal("the voters are not the manifest's replicas", "lockstep apply")
  if (
    survey.replicas.length > 0 &&
    !survey.replicas.some((one) => one.mode.kind === mode.kind && one.mode.quorum === mode.quorum)
  )
    throw refusal(
      "the new build has another mode or quorum than the group",
      "keep the mode, or make another group",
    )
  if (mode.storage === "shards")
    throw refusal(
      "replicas with erasure-coded checkpoints cannot change their build one by one",
      "use upgradeSchema (docs/guides/new-version.md)",
    )
}

/** Only the very build that has voted may stand in for the votes. */
async function loadStated(
  { manifest }: Deployment,
  module: string,
  executing: ReadonlySet<string>,
): Promise<Candidate> {
  const { actors } = await loadClasses({ ...manifest, actors: resolve(module), placeOf: () => "--old" })
  const old = await candidateOf(actors)
  const build = old.build.digest.slice(0, 8)
  if (executing.has(build)) return old
  throw refusal(
    `--old is build ${build} with this Node, and the voters execute ${[...executing].join(" and ") || "none"}`,
    "name a copy of what they run, or leave --old out",
  )
}

function refusal(why: string, next: string): Failure {
  return new Failure("refused", `${why}. Nothing was changed.`, next)
}
