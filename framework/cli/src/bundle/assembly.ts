import { execFile } from "node:child_process"
import { mkdtempSync, rmSync, symlinkSync, mkdirSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join, resolve } from "node:path"
import { promisify, stripVTControlCharacters } from "node:util"
import { Failure, errorMessageOf } from "@lockstep/operator/text"
import { isBundle } from "@lockstep/replica-service/release"
import { isExportWanted, otelVariablesOf } from "@lockstep/replica-service/telemetry"
import { readAvailableSecrets } from "../manifest/environment.ts"
import type { Manifest } from "../manifest/manifest.ts"
import { printStderr } from "../subcommand.ts"
import { type Application, bundleApplication } from "./application.ts"
import { applicationOfRelease } from "./earlier/application.ts"
import { digestOfFiles, type FileSet, jsonFile, writeFiles } from "./file-set.ts"
import { bundleFramework, isTelemetrySdkInstalled, PACKAGE_FOLDER, TELEMETRY_SDK } from "./framework.ts"

// This module loads the bundler, which a release does not contain. Import it only with `import()`.

/** The contents of a release's `release.json`. */
export interface ReleaseDescription {
  readonly format: 1
  readonly id: string
  readonly platform?: string
}

const ENTRY_POINTS = ["admin", "develop", "dynamic", "effect", "gateway", "replica", "testing", "yjs"]

/** Returns the id and the files of the manifest's release. */
export async function assembleRelease(
  manifest: Manifest,
): Promise<{ readonly id: string; readonly files: FileSet }> {
  const hasTelemetry = exportsTelemetry(manifest)
  if (hasTelemetry && !isTelemetrySdkInstalled())
    throw new Failure(
      "refused",
      `${manifest.placeOf(manifest.telemetry === undefined ? "env" : "telemetry")}: replicas need the OpenTelemetry SDK to export telemetry, but it is not installed. Nothing was changed.`,
      `npm install ${TELEMETRY_SDK}`,
    )
  const application = await compile(manifest)
  checkFreeOfSecrets(manifest, application.files)
  for (const warning of application.warnings) printStderr(`Warning: ${warning}`)
  const entryPoints = ENTRY_POINTS.filter(
    (name) => application.entryPoints.has(name) || (name === "yjs" && application.usesYjs),
  )
  const files = new Map([
    ...application.files,
    ...(await bundleFramework({ entryPoints, hasTelemetry }, manifest.folder)),
  ])
  const id = digestOfFiles(files)
  const isNative = [...files.keys()].some((path) => path.endsWith(".node"))
  const description: ReleaseDescription = {
    format: 1,
    id,
    ...(isNative && { platform: `${process.platform}-${process.arch}` }),
  }
  return { id, files: files.set("release.json", jsonFile(description)) }
}

/** A secret counts by its name, so that a machine without the secrets builds the same release. */
function exportsTelemetry({ telemetry, env, secrets = [] }: Manifest): boolean {
  const variables = { ...env, ...Object.fromEntries(secrets.map((name) => [name, "secret"])) }
  return telemetry !== undefined || isExportWanted(otelVariablesOf(variables))
}

/** A shorter secret, such as `postgres`, may occur in a package by chance. */
const SECRET_LENGTH_MIN = 16

/** Every user of a host can read a release, and so can everyone who can pull its image. */
function checkFreeOfSecrets(manifest: Manifest, files: FileSet): void {
  for (const [name, value] of Object.entries(readAvailableSecrets(manifest))) {
    const forms = value.length < SECRET_LENGTH_MIN ? [] : [value, JSON.stringify(value).slice(1, -1)]
    const [path] = [...files].find(([, bytes]) => forms.some((form) => bytes.includes(form))) ?? []
    if (path !== undefined)
      throw invalidModule(
        manifest,
        `would put the secret ${name} into ${path} of the release. Read it from process.env instead.`,
      )
  }
}

const LOAD_MS_MAX = 60_000
const LOAD_PROGRAM = `(await import("lockstep")).guardProcess()
await import("./actors.js").catch((error) => { console.error(String(error)); process.exit(1) })
process.exit(0)`

/** Throws a `Failure` unless the release's classes load in a folder that is far from the project's packages. */
export async function checkSelfContained(manifest: Manifest, files: FileSet): Promise<void> {
  const cwd = mkdtempSync(join(tmpdir(), "lockstep-release-"))
  try {
    writeFiles(cwd, files)
    const env = { ...process.env, NODE_OPTIONS: "", NODE_PATH: "" }
    await promisify(execFile)(process.execPath, ["--input-type=module", "-e", LOAD_PROGRAM], {
      cwd,
      env,
      timeout: LOAD_MS_MAX,
    })
  } catch (cause) {
    const { stderr = "" } = cause as { stderr?: string } // as `execFile` rejects
    throw invalidModule(
      manifest,
      `cannot be loaded from a release: ${stderr.trim().replaceAll(cwd, "<release>") || errorMessageOf(cause)}`,
    )
  } finally {
    rmSync(cwd, { recursive: true, force: true })
  }
}

/** Bundles the manifest's classes into a folder that lasts until this process exits. Returns the module's path. */
export async function writeTemporaryBundle(manifest: Manifest): Promise<string> {
  const { files } = await compile(manifest)
  const folder = mkdtempSync(join(tmpdir(), "lockstep-actors-"))
  process.once("exit", () => rmSync(folder, { recursive: true, force: true }))
  writeFiles(folder, files)
  mkdirSync(join(folder, "node_modules"), { recursive: true })
  symlinkSync(PACKAGE_FOLDER, join(folder, "node_modules/lockstep"), "junction")
  return join(folder, "actors.js")
}

async function compile(manifest: Manifest): Promise<Application> {
  try {
    const module = resolve(manifest.folder, manifest.actors)
    return isBundle(module) ? applicationOfRelease(dirname(module)) : await bundleApplication(module)
  } catch (cause) {
    const { errors = [cause] } = cause as { errors?: ReadonlyArray<unknown> } // the bundler collects its errors
    throw invalidModule(
      manifest,
      `cannot be built: ${stripVTControlCharacters(errors.map(errorMessageOf).join("\n")).trim()}`,
    )
  }
}

function invalidModule({ actors, placeOf }: Manifest, problem: string): Failure {
  return new Failure(
    "usage",
    `${placeOf("actors")}: ${actors} ${problem}\nNothing was changed.`,
    "fix the code, then run the same command again",
  )
}
