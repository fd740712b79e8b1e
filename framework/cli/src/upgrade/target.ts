import { join } from "node:path"
import { defineActor } from "@lockstep/actor"
import { LOCKSTEP_VERSION } from "@lockstep/nats"
import { Failure } from "@lockstep/operator/text"
import { Deployment, type Deployments } from "../deployment/deployment.ts"
import { lockstepOfRelease } from "../bundle/earlier/application.ts"
import { buildRelease, findRelease, ownRelease, type Release } from "../bundle/release.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { findProjectGaps, loadProject, type Project } from "../project/project.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"

/** The code that an upgrade moves the replicas to, and the project's groups according to that code. */
export interface UpgradeTarget {
  readonly project: Project
  readonly groups: Deployments
  readonly release: Release
}

interface TargetOptions {
  readonly accept: ReadonlyArray<string>
  readonly release: string | undefined
  readonly timeoutMs: number
}

/** Builds or finds the release to upgrade to, and connects. */
export async function openTarget(manifest: Manifest, options: TargetOptions): Promise<UpgradeTarget> {
  const release =
    options.release === undefined
      ? (ownRelease() ?? (await buildRelease(manifest)))
      : requireRelease(manifest, options.release)
  const project = await loadProject({ ...manifest, actors: release.actorsModule })
  throwIfManifestErrors(findProjectGaps(project))
  // A value of the wrong form is refused without a connection.
  checkAcceptedMethods(
    options.accept.filter((method) => !method.includes(".")),
    project.actors.map((actorClass) => defineActor(actorClass).type),
  )
  return { project, release, groups: await Deployment.openAll(project, options.timeoutMs) }
}

function requireRelease(manifest: Manifest, id: string): Release {
  const release = findRelease(manifest, id)
  if (release === undefined)
    throw new Failure(
      "usage",
      `--release ${id} is not in ${join(manifest.folder, ".lockstep/releases")}. Nothing was changed.`,
      "pass the name of a folder there, or check out that release's code and run lockstep upgrade without --release",
    )
  // The gate and the checks would use this version's execution rules, which are not those of the release.
  const { version } = lockstepOfRelease(release.folder)
  if (version.split(".", 2).join() === LOCKSTEP_VERSION.split(".", 2).join()) return release
  throw new Failure(
    "refused",
    `--release ${id} runs Lockstep ${version}, but this command is ${LOCKSTEP_VERSION}. Nothing was changed.`,
    "to change the version of Lockstep, see docs/operating/upgrading-lockstep.md#going-back",
  )
}

/**
 * Throws a `Failure` if an `--accept` value names a class outside `types`. The method is not checked, because
 * the new build may have removed it.
 */
export function checkAcceptedMethods(accept: ReadonlyArray<string>, types: ReadonlyArray<string>): void {
  const unknown = accept.find((method) => !types.some((type) => method.startsWith(`${type}.`)))
  if (unknown !== undefined)
    throw new Failure(
      "usage",
      `--accept ${unknown} does not name a method of a known actor type. Known types: ${types.join(", ")}.`,
      `use the form ${types[0]}.method`,
    )
}
