import { existsSync } from "node:fs"
import { createRequire } from "node:module"
import { dirname, join, resolve } from "node:path"
import { defineActor } from "@lockstep/actor"
import { requestReplicaReports } from "@lockstep/operator/readers"
import { Failure } from "@lockstep/operator/text"
import { isBundle } from "@lockstep/replica-service/release"
import { Deployment, type Deployments } from "../deployment/deployment.ts"
import { buildRelease, findRelease, ownRelease, type Release } from "../bundle/release.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { findProjectGaps, loadProject, type Project } from "../project/project.ts"
import { throwIfManifestErrors } from "../manifest/read.ts"

/** The code that an upgrade moves the replicas to, and the project's groups according to that code. */
export interface UpgradeTarget {
  readonly project: Project
  readonly groups: Deployments
  /** Undefined if the replicas load the project's own module, as the units of earlier versions of Lockstep do. */
  readonly release: Release | undefined
  readonly actorsModule: string
  readonly replicaProgram: string
}

interface TargetOptions {
  readonly accept: ReadonlyArray<string>
  readonly release: string | undefined
  readonly restart: string | undefined
  readonly timeoutMs: number
}

/**
 * Builds or finds the release to upgrade to, and connects. The target is the unbundled module only if nothing
 * points to releases: no option, no module that needs the bundler, and no running replica.
 */
export async function openTarget(manifest: Manifest, options: TargetOptions): Promise<UpgradeTarget> {
  const named = options.release === undefined ? ownRelease() : requireRelease(manifest, options.release)
  if (named !== undefined) return open(manifest, named, options)
  const module = resolve(manifest.folder, manifest.actors)
  const mayBeUnbundled = /\.[mc]?js$/.test(module) && !isBundle(module)
  if (mayBeUnbundled && options.restart?.includes("{release}") !== true) {
    const target = await open(manifest, undefined, options)
    if (!(await runsReleases(target.groups))) return target
    await target.groups[Symbol.asyncDispose]()
  }
  return open(manifest, await buildRelease(manifest), options)
}

function requireRelease(manifest: Manifest, id: string): Release {
  const release = findRelease(manifest, id)
  if (release !== undefined) return release
  throw new Failure(
    "usage",
    `--release ${id} is not in ${join(manifest.folder, ".lockstep/releases")}. Nothing was changed.`,
    "pass the name of a folder there, or check out that release's code and run lockstep upgrade without --release",
  )
}

async function open(
  manifest: Manifest,
  release: Release | undefined,
  { accept, timeoutMs }: TargetOptions,
): Promise<UpgradeTarget> {
  const project = await loadProject({ ...manifest, actors: release?.actorsModule ?? manifest.actors })
  throwIfManifestErrors(findProjectGaps(project))
  // A value of the wrong form is refused without a connection.
  checkAcceptedMethods(
    accept.filter((method) => !method.includes(".")),
    project.actors.map((actorClass) => defineActor(actorClass).type),
  )
  return {
    project,
    release,
    actorsModule: resolve(manifest.folder, project.manifest.actors),
    replicaProgram: release?.replicaProgram ?? installedReplicaProgram(),
    groups: await Deployment.openAll(project, timeoutMs),
  }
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

async function runsReleases(groups: Deployments): Promise<boolean> {
  const surveys = await Promise.all(
    groups.map(({ connection, manifest, names }) => requestReplicaReports(connection, manifest.group, names)),
  )
  return surveys.some(({ replicas }) => replicas.some(({ release }) => release !== undefined))
}

/** Returns the replica program of the installed package, or else that of Lockstep's own repository. */
function installedReplicaProgram(): string {
  const folder = dirname(createRequire(import.meta.url).resolve("lockstep/package.json"))
  const installed = join(folder, "dist/main.js")
  return existsSync(installed) ? installed : join(folder, "../../services/replica/dist/main.js")
}
