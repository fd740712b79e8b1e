import { resolve } from "node:path"
import { defineActor } from "@lockstep/actor"
import { type CandidateBuild, candidateBuildOf, possibleBuildsOf } from "@lockstep/runtime"
import { activeBuildIdsOf } from "../deployment/readiness.ts"
import { findRelease } from "../bundle/release.ts"
import { loadClasses } from "../project/classes.ts"
import { type GroupUpgrade, refusal } from "./plan.ts"
import { buildVariablesOf } from "../manifest/variables.ts"

/**
 * Loads the code that the group executes, so that the gate can recompute past results. The code is the module
 * `old`, or else the running release. Returns undefined if this machine has neither.
 */
export async function loadRunningBuild(
  group: GroupUpgrade,
  old: string | undefined,
): Promise<CandidateBuild | undefined> {
  const { deployment, before, label } = group
  const executing = activeBuildIdsOf(before)
  if (old !== undefined) {
    const given = await loadBuild(group, resolve(old))
    const build = given.build.digest.slice(0, 8)
    if (executing.has(build)) return given
    throw refusal(
      `${label}the module passed with --old is not the code that the replicas run: with this Node version and the manifest's env, its build id is ${build}, but the replicas report ${[...executing].join(" and ") || "none"}`,
      "pass --old a copy of the actors module that the replicas run now, or omit --old",
    )
  }
  const [release] = before.replicas
    .filter(({ build }) => executing.has(build))
    .flatMap((report) => findRelease(deployment.manifest, report.release ?? "") ?? [])
  const found = release && (await loadBuild(group, release.actorsModule))
  // under another Node version or with another `env`, the release is another build
  return found !== undefined && executing.has(found.build.digest.slice(0, 8)) ? found : undefined
}

async function loadBuild({ deployment, before }: GroupUpgrade, module: string): Promise<CandidateBuild> {
  const { actors } = await loadClasses({ ...deployment.manifest, actors: module, placeOf: () => "--old" })
  const executing = activeBuildIdsOf(before)
  const { shapes } = before.replicas.find(({ build }) => executing.has(build)) ?? {}
  const hosted = actors.filter((one) => shapes?.some(({ type }) => type === defineActor(one).type) ?? true)
  // The replicas may run the previous version of Lockstep, whose execution rules are part of their build.
  const env = buildVariablesOf(deployment.manifest)
  const build = (await possibleBuildsOf(hosted, undefined, env)).find(({ digest }) =>
    executing.has(digest.slice(0, 8)),
  )
  return build === undefined ? candidateBuildOf(hosted, undefined, env) : { actors: hosted, build }
}
