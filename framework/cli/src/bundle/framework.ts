import { createHash } from "node:crypto"
import { existsSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs"
import { createRequire } from "node:module"
import { dirname, isAbsolute, join } from "node:path"
import { fileURLToPath } from "node:url"
import { build } from "rolldown"
import { inlineConsoleFiles } from "./console-files.ts"
import { type FileSet, jsonFile } from "./file-set.ts"
import { findPackage } from "./packages.ts"

export const TELEMETRY_SDK = "@opentelemetry/sdk-node"

/** The optional packages that a release with telemetry contains, if the project has installed them. */
const TELEMETRY_PACKAGES = [
  TELEMETRY_SDK,
  "@opentelemetry/instrumentation-http",
  "@opentelemetry/instrumentation-undici",
]

/** The optional parts of Lockstep that a release needs. */
export interface FrameworkParts {
  /** Entry points besides the main one, such as `yjs` for `lockstep/yjs`. */
  readonly entryPoints: ReadonlyArray<string>
  readonly hasTelemetry: boolean
}

/** The folder of the `lockstep` package that this command belongs to. */
export const PACKAGE_FOLDER = dirname(createRequire(import.meta.url).resolve("lockstep/package.json"))

export function isTelemetrySdkInstalled(): boolean {
  return findPackage(TELEMETRY_SDK, PACKAGE_FOLDER) !== undefined
}

/**
 * Returns Lockstep's part of a release: `node_modules/lockstep` with the replica program and the command, and
 * with all dependencies bundled. The result is cached in the `node_modules` of the project at `folder`.
 */
export async function bundleFramework(parts: FrameworkParts, folder: string): Promise<FileSet> {
  const omitted = TELEMETRY_PACKAGES.filter(
    (name) => !parts.hasTelemetry || findPackage(name, PACKAGE_FOLDER) === undefined,
  )
  const key = createHash("sha256")
    .update(JSON.stringify([PACKAGE_FOLDER, parts, omitted]))
    .digest("hex")
    .slice(0, 16)
  const cache = cacheFileOf(folder, key)
  const bundled = readCache(cache) ?? writeCache(cache, await bundle(parts, omitted))
  const { version } = JSON.parse(readFileSync(join(PACKAGE_FOLDER, "package.json"), "utf8")) as {
    version: string
  } // our package.json
  const exports = {
    ".": "./dist/index.js",
    ...Object.fromEntries(parts.entryPoints.map((name) => [`./${name}`, `./dist/${name}.js`])),
    "./package.json": "./package.json",
  }
  const bin = { lockstep: "dist/cli.js", "lockstep-replica": "dist/main.js" }
  return new Map([
    [
      "node_modules/lockstep/package.json",
      jsonFile({ name: "lockstep", version, type: "module", bin, exports }),
    ],
    ...Object.entries(bundled.files).map(
      ([name, text]) => [`node_modules/lockstep/dist/${name}`, Buffer.from(text)] as const,
    ),
  ])
}

interface Bundled {
  readonly files: Readonly<Record<string, string>>
  /** The inode, size and change time of each source file, by path. */
  readonly stamps: Readonly<Record<string, string>>
}

/** The first statement of a release's replica program. The replica reports the variable in its status. */
const RELEASE_ID_STATEMENT = `process.env.LOCKSTEP_RELEASE = process.getBuiltinModule("node:module").createRequire(import.meta.url)("../../../release.json").id;`

async function bundle({ entryPoints }: FrameworkParts, omitted: ReadonlyArray<string>): Promise<Bundled> {
  const sources = new Set([fileURLToPath(import.meta.url)])
  const { output } = await build({
    cwd: PACKAGE_FOLDER,
    input: {
      ...Object.fromEntries(
        ["index", ...entryPoints].map((name) => [name, join(PACKAGE_FOLDER, `dist/${name}.js`)]),
      ),
      main: findProgram("dist/main.js", "../../services/replica/dist/main.js"),
      cli: findProgram("dist/cli.js", "../cli/dist/main.js"),
    },
    platform: "node",
    logLevel: "silent",
    tsconfig: false,
    plugins: [inlineConsoleFiles],
    // Only `dev` and `build` load the bundler. The application brings Yjs.
    external: [/^rolldown(\/|$)/, "yjs", ...omitted],
    experimental: { attachDebugInfo: "none" },
    write: false,
    output: {
      format: "esm",
      keepNames: true,
      chunkFileNames: "chunks/[name].js",
      comments: { legal: true, annotation: false, jsdoc: false },
      intro: ({ fileName }) => (fileName === "main.js" ? RELEASE_ID_STATEMENT : ""),
    },
  })
  const chunks = output.filter((file) => file.type === "chunk")
  for (const id of chunks.flatMap(({ moduleIds }) => moduleIds)) if (isAbsolute(id)) sources.add(id)
  const notices = join(PACKAGE_FOLDER, "dist/THIRD-PARTY-LICENSES.txt")
  return {
    files: {
      ...Object.fromEntries(chunks.map(({ fileName, code }) => [fileName, code])),
      ...(existsSync(notices) && { "THIRD-PARTY-LICENSES.txt": readFileSync(notices, "utf8") }),
    },
    stamps: Object.fromEntries([...sources].map((path) => [path, stampOf(path)])),
  }
}

/** Returns a program's path in the installed package, or else in Lockstep's own repository. */
function findProgram(installed: string, workspace: string): string {
  return join(PACKAGE_FOLDER, existsSync(join(PACKAGE_FOLDER, installed)) ? installed : workspace)
}

function cacheFileOf(folder: string, key: string): string | undefined {
  if (existsSync(join(folder, "node_modules")))
    return join(folder, `node_modules/.cache/lockstep/${key}.json`)
  return dirname(folder) === folder ? undefined : cacheFileOf(dirname(folder), key)
}

function readCache(file: string | undefined): Bundled | undefined {
  if (file === undefined) return undefined
  try {
    const cached = JSON.parse(readFileSync(file, "utf8")) as Bundled // written by `writeCache`
    return Object.entries(cached.stamps).every(([path, stamp]) => stampOf(path) === stamp)
      ? cached
      : undefined
  } catch {
    return undefined // missing or damaged
  }
}

function writeCache(file: string | undefined, bundled: Bundled): Bundled {
  if (file === undefined) return bundled
  try {
    mkdirSync(dirname(file), { recursive: true })
    writeFileSync(`${file}.${process.pid}`, JSON.stringify(bundled))
    renameSync(`${file}.${process.pid}`, file)
  } catch {
    // A read-only node_modules only makes the next build slower.
  }
  return bundled
}

function stampOf(path: string): string {
  const found = statSync(path, { throwIfNoEntry: false })
  return `${found?.ino} ${found?.size} ${found?.ctimeMs}`
}
