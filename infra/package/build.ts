// Builds dist/, the published package: one bundle with shared chunks for all entry points and programs, a
// CommonJS copy of the entry points, the workspaces' type declarations, and the licences of the bundled libraries.
import { spawnSync } from "node:child_process"
import { chmodSync, existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { basename, dirname, join, relative, sep } from "node:path"
import type { OutputChunk, OutputOptions, Plugin } from "rolldown"
import { inlineConsoleFiles } from "../../framework/cli/src/bundle/console-files.ts"

const root = join(import.meta.dirname, "../..")
const dist = join(root, "dist")
const manifest = readJson(join(root, "package.json")) as Manifest // this repository's package.json

// After `npm ci --omit=dev` there is no compiler, so keep the existing dist/.
if (!existsSync(join(root, "node_modules/typescript"))) process.exit()
compile()
rmSync(dist, { recursive: true, force: true })
const [modules] = await Promise.all([writeModules(), writeCommonJs()])
await writeYjsForRequire()
writeLicences(modules)
writeDeclarations()
await writeManifestSchema()
separateScratch()

interface Manifest {
  readonly name: string
  readonly version: string
  readonly license?: string
  readonly exports: Readonly<Record<string, string | ExportTarget>>
  readonly dependencies: Readonly<Record<string, string>>
  readonly peerDependencies: Readonly<Record<string, string>>
}

/** The conditions of one entry point in `exports`. An entry point without `require` has no CommonJS copy. */
interface ExportTarget {
  readonly "@lockstep/source": string
  readonly require?: string
  readonly types: string
  readonly default: string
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

async function writeModules(): Promise<ReadonlyArray<OutputChunk>> {
  const programs = { main: "services/replica/src/launcher.ts", cli: "framework/cli/src/launcher.ts" }
  const chunks = await bundle(
    { ...inputOf(entryPoints()), ...programs },
    { dir: dist, format: "esm", chunkFileNames: "chunks/[name].js", sourcemap: true },
  )
  // In a clone, npx makes a program executable only when it first links it, and not after a rebuild.
  for (const name of Object.keys(programs)) chmodSync(join(dist, `${name}.js`), 0o755)
  return chunks
}

/**
 * Writes the copy for loaders that cannot require an ES module, such as Jest's. Node itself takes the
 * `module-sync` condition, and so loads one copy for `import` and `require`.
 */
async function writeCommonJs(): Promise<void> {
  const targets = entryPoints().filter((target) => target.require !== undefined)
  const dir = join(dist, "cjs")
  await bundle(inputOf(targets), {
    dir,
    format: "cjs",
    entryFileNames: "[name].cjs",
    chunkFileNames: "[name].chunk.cjs", // beside the entry points, so that the replica program is at ../main.js
    dynamicImportInCjs: false, // Jest supports import() only with --experimental-vm-modules
    strict: true,
  })
  // Both formats share one set of declarations. Under `module: node16`, TypeScript resolves this export but objects.
  for (const target of targets)
    writeFileSync(
      join(dir, `${nameOf(target)}.d.cts`),
      `// @ts-ignore\nexport * from "${target.types.replace("./dist/", "../").replace(".d.ts", ".js")}"\n`,
    )
}

/**
 * Converts lockstep/yjs alone to CommonJS. Yjs has one copy for `import` and one for `require`, and a document
 * accepts only the types of its own copy. The rest of Lockstep is still loaded once.
 */
async function writeYjsForRequire(): Promise<void> {
  const { build } = await import("rolldown")
  await build({
    input: join(dist, "yjs.js"),
    platform: "node",
    external: (_, importer) => importer !== undefined,
    output: { file: join(dist, "yjs.cjs"), format: "cjs", strict: true },
  })
}

async function bundle(
  input: Record<string, string>,
  options: OutputOptions,
): Promise<ReadonlyArray<OutputChunk>> {
  const { rolldown } = await import("rolldown")
  const build = await rolldown({
    cwd: root,
    input,
    platform: "node",
    resolve: { conditionNames: ["@lockstep/source", "node", "import", "default"] },
    external: isExternal,
    plugins: [inlineConsoleFiles, deferSegmenter()],
    // An older Node must parse the package to reach the version check, and so must users' bundlers.
    transform: { target: "es2024" },
    // These warnings describe output that fails when it runs.
    onLog: (level, log, report) =>
      report(/^(UNRESOLVED_IMPORT|EMPTY_IMPORT_META)$/.test(log.code ?? "") ? "error" : level, log),
  })
  const { output } = await build.write({
    codeSplitting: {
      groups: [
        { name: "node-version", test: /node-version/ },
        ...workspaceChunks(),
        // The bundler would put the readers that only `dev` uses into its chunk, and make every other user import that.
        { name: "activity", test: /operator.src.readers.activity.(span-receiver|trace-store)/ },
      ],
    },
    comments: { legal: true, annotation: false, jsdoc: false },
    sourcemapExcludeSources: true,
    ...options,
  })
  await build.close()
  return output.filter((file) => file.type === "chunk")
}

/** Effect's command line creates an `Intl.Segmenter` when it loads. That is slow, and only help texts need it. */
function deferSegmenter(): Plugin {
  const eager = /(?<=const graphemeSegmenter = )[^;]+/
  const lazy = "{ segment(text) { return (this.loaded ??= $&).segment(text) } }"
  return {
    name: "defer-segmenter",
    transform: {
      filter: { id: /effect.dist.cli.CliOutput\.js$/ },
      handler: (code) => ({ code: code.replace(eager, lazy), map: null }), // no line moves
    },
  }
}

function entryPoints(): ReadonlyArray<ExportTarget> {
  return Object.values(manifest.exports).filter((target) => typeof target !== "string")
}

function inputOf(targets: ReadonlyArray<ExportTarget>): Record<string, string> {
  return Object.fromEntries(targets.map((target) => [nameOf(target), target["@lockstep/source"]]))
}

function nameOf(target: ExportTarget): string {
  return basename(target.default, ".js")
}

/**
 * Returns one chunk for each library workspace. A chunk also takes the modules that it imports and no earlier chunk
 * has, so the order is that of the imports. The dynamic client and the operator's readers are left out, so that
 * `import "lockstep"` does not load them.
 */
function workspaceChunks(): Array<{ name: string; test: RegExp }> {
  const onDemand = "runtime.src.(dynamic|description)|operator.src.(earlier|readers|text)"
  return ["core", "actor", "nats", "replication", "runtime", "operator", "testing"].map((name) => ({
    name,
    test: new RegExp(String.raw`[\\/]framework[\\/](?!(${onDemand})[\\/])${name}[\\/]src[\\/]`),
  }))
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
    exclude: [
      "framework/{cli,console}/**",
      "framework/operator/dist/{earlier,readers,text}/**",
      "**/function-source.d.ts", // it names the types of a bundled parser
    ],
  })) {
    const [, workspace = "", file = ""] = /^[^/]+\/([^/]+)\/dist\/(.+)$/.exec(path.replaceAll(sep, "/")) ?? []
    const target = join(dist, "types", workspace, file)
    const toTypes = relative(dirname(target), join(dist, "types")).replaceAll(sep, "/")
    const text = readFileSync(join(root, path), "utf8")
      .replaceAll(
        /(?<=\bfrom |\bimport\(|^import )"(@lockstep\/[^"]+)"/gm,
        (_, specifier: string) => `"${toTypes}/${declarationsOf(specifier)}"`,
      )
      .replaceAll(/(?<=\bfrom |\bimport\(|^import )"(\.[^"]+)\.ts"/gm, '"$1.js"')
    const map = readJson(join(root, `${path}.map`)) as { sources: ReadonlyArray<string> } // written by tsc
    const sources = map.sources.map((source) => relative(dirname(target), join(root, dirname(path), source)))
    // tsc keeps the output of a source that was deleted.
    if (!sources.every((source) => existsSync(join(dirname(target), source)))) continue
    mkdirSync(dirname(target), { recursive: true })
    writeFileSync(target, text)
    writeFileSync(`${target}.map`, JSON.stringify({ ...map, sources }))
  }
}

/** Returns the import path in dist/types for a workspace's entry point, such as `@lockstep/replication/crdt`. */
function declarationsOf(specifier: string): string {
  const [, path] = /\/framework\/(\w+\/dist\/.+)$/.exec(import.meta.resolve(specifier)) ?? []
  if (path === undefined)
    throw new Error(`A declaration imports ${specifier}, which the package does not contain.`)
  return path.replace("/dist/", "/")
}

async function writeManifestSchema(): Promise<void> {
  const { jsonSchema } = await import("../../framework/cli/src/manifest/schema.ts")
  writeFileSync(join(dist, "manifest.schema.json"), `${JSON.stringify(jsonSchema(), undefined, 2)}\n`)
}

function writeLicences(chunks: ReadonlyArray<OutputChunk>): void {
  const ids = chunks.flatMap(({ moduleIds }) => moduleIds)
  const folders = new Set(ids.flatMap((id) => /^.*\/node_modules\/(@[^/]+\/)?[^/]+/.exec(id)?.[0] ?? []))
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
