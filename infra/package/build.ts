// Builds dist/, the published package: one bundle with shared chunks for all entry points and programs, the
// workspaces' type declarations, and the licences of the bundled libraries.
import { spawnSync } from "node:child_process"
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { basename, dirname, join, relative } from "node:path"
import type { OutputChunk } from "rolldown"

const root = join(import.meta.dirname, "../..")
const dist = join(root, "dist")
const manifest = readJson(join(root, "package.json")) as Manifest // this repository's package.json

// After `npm ci --omit=dev` there is no compiler, so keep the existing dist/.
if (!existsSync(join(root, "node_modules/typescript"))) process.exit()
compile()
rmSync(dist, { recursive: true, force: true })
writeLicences(await bundle())
writeDeclarations()
await writeManifestSchema()
separateScratch()

interface Manifest {
  readonly name: string
  readonly version: string
  readonly license?: string
  readonly exports: Readonly<Record<string, string | { "@lockstep/source": string; default: string }>>
  readonly dependencies: Readonly<Record<string, string>>
  readonly peerDependencies: Readonly<Record<string, string>>
}

/**
 * Gives .cache its own package scope. Scratch programs there then resolve `lockstep` to the workspace, as
 * last built by `tsc -b`, instead of to dist/.
 */
function separateScratch(): void {
  mkdirSync(join(root, ".cache"), { recursive: true })
  writeFileSync(join(root, ".cache/package.json"), '{ "type": "module" }\n')
}

function compile(): void {
  const compiler = join(root, "node_modules/typescript/bin/tsc")
  const { status } = spawnSync(process.execPath, [compiler, "-b", "framework/cli", "services/replica"], {
    cwd: root,
    stdio: "inherit",
  })
  if (status !== 0) process.exit(1)
}

async function bundle(): Promise<ReadonlyArray<OutputChunk>> {
  const { rolldown } = await import("rolldown")
  const build = await rolldown({
    cwd: root,
    input: {
      ...Object.fromEntries(entryPoints().map(({ name, source }) => [name, source])),
      main: "services/replica/src/main.ts",
      cli: "framework/cli/src/main.ts",
    },
    platform: "node",
    resolve: { conditionNames: ["@lockstep/source", "node", "import", "default"] },
    external: isExternal,
    transform: { target: "node22.19" },
  })
  const { output } = await build.write({
    dir: dist,
    format: "esm",
    chunkFileNames: "chunks/[name].js",
    codeSplitting: {
      groups: [
        { name: "node-version", test: /node-version/ },
        { name: workspaceOf, debugName: "workspaces" },
      ],
    },
    comments: { legal: true, annotation: false, jsdoc: false },
    sourcemap: true,
    sourcemapExcludeSources: true,
  })
  await build.close()
  return output.filter((file) => file.type === "chunk")
}

/** Returns the entry points that package.json exports, each with the name of its file in dist/. */
function entryPoints(): ReadonlyArray<{ readonly name: string; readonly source: string }> {
  return Object.values(manifest.exports)
    .filter((target) => typeof target !== "string")
    .map((target) => ({ name: basename(target.default, ".js"), source: target["@lockstep/source"] }))
}

/**
 * Returns the chunk for a module: one per workspace. Code of the entry points and the CLI is not split off.
 */
function workspaceOf(id: string): string | undefined {
  return /\/framework\/(?!lockstep\/|cli\/)([^/]+)\/src\//.exec(id)?.[1]
}

/**
 * Returns whether an import stays out of the bundle: dependencies and peer dependencies do. Effect is
 * external only for "lockstep/effect". Elsewhere the parts in use are bundled, so that users need not install
 * that large package.
 */
function isExternal(id: string, importer: string | undefined): boolean {
  const name = /^(@[^/]+\/)?[^/]+/.exec(id)?.[0] ?? id
  if (name === "effect") return importer?.endsWith("framework/lockstep/src/effect.ts") ?? false
  return name in manifest.dependencies || name in manifest.peerDependencies
}

/**
 * Copies tsc's declarations into dist/types. Rewrites workspace names to relative paths, and points the
 * declaration maps at the sources in the package.
 */
function writeDeclarations(): void {
  for (const path of globSync("{framework/*,services/gateway}/dist/**/*.d.{ts,mts}", {
    cwd: root,
    exclude: ["framework/cli/**"],
  })) {
    const [, workspace = "", file = ""] = /^[^/]+\/([^/]+)\/dist\/(.+)$/.exec(path) ?? []
    const target = join(dist, "types", workspace, file)
    const toTypes = relative(dirname(target), join(dist, "types"))
    const text = readFileSync(join(root, path), "utf8")
      .replaceAll(/(?<=\bfrom |\bimport\(|^import )"@lockstep\/([^"]+)"/gm, `"${toTypes}/$1/index.js"`)
      .replaceAll(/(?<=\bfrom |\bimport\(|^import )"(\.[^"]+)\.ts"/gm, '"$1.js"')
    const map = readJson(join(root, `${path}.map`)) as { sources: ReadonlyArray<string> } // written by tsc
    const sources = map.sources.map((source) => relative(dirname(target), join(root, dirname(path), source)))
    mkdirSync(dirname(target), { recursive: true })
    writeFileSync(target, text)
    writeFileSync(`${target}.map`, JSON.stringify({ ...map, sources }))
  }
}

async function writeManifestSchema(): Promise<void> {
  const { jsonSchema } = await import("../../framework/cli/src/manifest/schema.ts")
  writeFileSync(join(dist, "manifest.schema.json"), `${JSON.stringify(jsonSchema(), undefined, 2)}\n`)
}

function writeLicences(chunks: ReadonlyArray<OutputChunk>): void {
  const modules = chunks.flatMap(({ moduleIds }) => moduleIds)
  const folders = new Set(modules.flatMap((id) => /^.*\/node_modules\/(@[^/]+\/)?[^/]+/.exec(id)?.[0] ?? []))
  const notices = [...folders].toSorted().map((folder) => {
    const { name, version, license } = readJson(join(folder, "package.json")) as Manifest // validated by npm
    const [file] = globSync("{LICENSE,LICENCE,license}*", { cwd: folder })
    if (file === undefined) throw new Error(`${name} is bundled, but has no licence file to include.`)
    return `${name} ${version} (${license})\n\n${readFileSync(join(folder, file), "utf8").trim()}\n`
  })
  const heading = "The files in this folder include parts of the following libraries.\n"
  writeFileSync(join(dist, "THIRD-PARTY-LICENSES.txt"), [heading, ...notices].join(`\n${"-".repeat(80)}\n\n`))
}

function readJson(file: string): unknown {
  return JSON.parse(readFileSync(file, "utf8"))
}
