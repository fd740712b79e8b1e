import { existsSync, readFileSync, writeFileSync } from "node:fs"
import { dirname, join, resolve } from "node:path"
import { LOCKSTEP_VERSION } from "@lockstep/nats"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { importActorsModule, isBundle } from "@lockstep/replica-service/release"
import { withClassEnvironment } from "../manifest/environment.ts"
import type { Manifest } from "../manifest/manifest.ts"
import type { ReleaseDescription } from "./assembly.ts"
import { lockstepOfRelease } from "./earlier/application.ts"
import { makePublicFolder, writeFolderOnce } from "./file-set.ts"

/** A folder with the classes, their packages and Lockstep's programs. It needs only Node, and never changes. */
export interface Release {
  /** The digest of the release's files: 16 hexadecimal digits. */
  readonly id: string
  readonly folder: string
  readonly actorsModule: string
  readonly replicaProgram: string
  readonly cliProgram: string
  /** The platform of the release's native addons, such as `linux-x64`. Undefined without addons. */
  readonly platform?: string | undefined
}

/** Paths inside a release. */
export const RELEASE_PATHS = {
  actorsModule: "actors.js",
  replicaProgram: "node_modules/lockstep/dist/main.js",
  cliProgram: "node_modules/lockstep/dist/cli.js",
} as const

/**
 * Builds the manifest's classes into `.lockstep/releases/<id>`. The same sources and packages give the same id
 * in any folder. If the manifest names the module of a release, returns that release. If that has another
 * version of Lockstep, builds one with the same module and this version.
 */
export async function buildRelease(manifest: Manifest): Promise<Release> {
  const module = resolve(manifest.folder, manifest.actors)
  const named = isBundle(module) ? readRelease(dirname(module)) : undefined
  if (named !== undefined && lockstepOfRelease(named.folder).version === LOCKSTEP_VERSION) return named
  const { assembleRelease, checkSelfContained } = await import("./assembly.ts")
  const { id, files } = await assembleRelease(manifest)
  const folder = releaseFolderOf(manifest, id)
  if (!existsSync(folder)) await withClassEnvironment(manifest, () => checkSelfContained(manifest, files))
  try {
    makePublicFolder(dirname(folder))
    writeFileSync(join(folder, "../../.gitignore"), "*\n")
    writeFolderOnce(folder, files)
  } catch (cause) {
    throw new Failure(
      "failed",
      `could not write the release to ${folder}: ${errorMessageOf(cause)}`,
      "make that folder writable, then run the same command again",
    )
  }
  return releaseAt(folder)
}

/** Returns the release `id` if it was built in the manifest's folder, or if this command runs from it. */
export function findRelease(manifest: Manifest, id: string): Release | undefined {
  const own = ownRelease()
  if (own?.id === id) return own
  return /^[\da-f]{16}$/.test(id) ? readRelease(releaseFolderOf(manifest, id)) : undefined
}

/** Returns the release that this command runs from, or undefined if it runs from an installed package. */
export function ownRelease(): Release | undefined {
  const [folder = ""] = /^.*(?=[\\/]node_modules[\\/]lockstep[\\/])/.exec(import.meta.dirname) ?? []
  return isBundle(join(folder, RELEASE_PATHS.actorsModule)) ? readRelease(folder) : undefined
}

/** Errors of a JavaScript module that needs the bundler: it has decorators, or imports TypeScript. */
const NEEDS_BUNDLER =
  /^(SyntaxError|ERR_(MODULE_NOT_FOUND|UNKNOWN_FILE_EXTENSION|UNSUPPORTED_DIR_IMPORT|IMPORT_ATTRIBUTE_MISSING))$/

/** Imports the manifest's actors module. Compiles it as for a release if Node cannot load it as it is. */
export function importActors(manifest: Manifest): Promise<unknown> {
  return withClassEnvironment(manifest, () => importOrCompile(manifest))
}

async function importOrCompile(manifest: Manifest): Promise<unknown> {
  const module = resolve(manifest.folder, manifest.actors)
  if (!/\.[mc]?tsx?$/.test(module) || !existsSync(module))
    try {
      return await importActorsModule(module)
    } catch (cause) {
      const { name, code = name } = cause as NodeJS.ErrnoException // as `import()` rejects
      if (!NEEDS_BUNDLER.test(code) || !existsSync(module) || isBundle(module)) throw cause
    }
  const { writeTemporaryBundle } = await import("./assembly.ts")
  return importActorsModule(await writeTemporaryBundle(manifest))
}

function releaseFolderOf({ folder }: Manifest, id: string): string {
  return join(folder, ".lockstep/releases", id)
}

function readRelease(folder: string): Release | undefined {
  return existsSync(join(folder, "release.json")) ? releaseAt(folder) : undefined
}

function releaseAt(folder: string): Release {
  const { id, platform } = JSON.parse(
    readFileSync(join(folder, "release.json"), "utf8"),
  ) as ReleaseDescription // written by `buildRelease`
  return {
    id,
    folder,
    actorsModule: join(folder, RELEASE_PATHS.actorsModule),
    replicaProgram: join(folder, RELEASE_PATHS.replicaProgram),
    cliProgram: join(folder, RELEASE_PATHS.cliProgram),
    platform,
  }
}
