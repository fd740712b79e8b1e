// Gives the tests the framework's libraries as a bundle of their current sources. Vitest would send each worker a
// thousand modules one by one, and route every call between them through a getter. The bundle loads several times
// faster, runs as the published package does, and leaves the collector a smaller heap.
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs"
import { dirname, join, relative, sep } from "node:path"
import { rolldown } from "rolldown"
import type { Plugin } from "vitest/config"

/** In the order of their imports, because a chunk also takes the modules that it imports and no earlier chunk has. */
const LIBRARIES = ["core", "actor", "nats", "replication", "runtime", "operator", "testing"]

const root = join(import.meta.dirname, "../..")

/** The paths of the bundle's files, which Node must load itself. */
export const BUNDLED = /\/\.cache\/libraries\//

const sources = new Set(
  globSync(`framework/{${LIBRARIES.join()}}/src/**/*.ts`, { cwd: root }).map((path) => withSlashes(path)),
)
let written: Promise<void> | undefined

/** Resolves each source file of a library to its entry point in the bundle. Watch mode keeps the sources. */
export function bundledLibraries(folder = join(root, ".cache/libraries")): Plugin {
  let isWatching = false
  return {
    name: "bundled-libraries",
    enforce: "pre",
    // Vitest caches modules with their resolved imports, so a run may never call `resolveId`.
    // oxlint-disable-next-line typescript/no-misused-promises -- Vitest awaits this hook
    async configureVitest({ vitest, defineCacheKeyGenerator }) {
      isWatching = vitest.config.watch
      defineCacheKeyGenerator(() => (isWatching ? "sources" : "bundle"))
      if (!isWatching) await (written ??= writeBundle(folder))
    },
    async resolveId(specifier, importer, options) {
      const resolved = await this.resolve(specifier, importer, options)
      if (resolved === null || isWatching) return resolved
      const source = withSlashes(relative(root, resolved.id))
      if (!sources.has(source)) return resolved
      return withSlashes(join(folder, `${entryOf(source)}.js`))
    },
  }
}

/** Writes one chunk for each library, and for each source file an entry point that re-exports from its chunk. */
async function writeBundle(folder: string): Promise<void> {
  await using bundle = await rolldown({
    cwd: root,
    input: Object.fromEntries([...sources].toSorted().map((source) => [entryOf(source), `./${source}`])),
    platform: "node",
    resolve: { conditionNames: ["@lockstep/source"] },
    external: (specifier) => /^(?!@(lockstep|oxc-project)\/)@?[a-z][\w-]*(:\w|\/|$)/.test(specifier),
    transform: { decorator: { legacy: true, emitDecoratorMetadata: true } },
    tsconfig: false,
    preserveEntrySignatures: "strict",
    checks: { ineffectiveDynamicImport: false },
  })
  const groups = LIBRARIES.map((name) => ({ name, test: new RegExp(String.raw`framework.${name}.src`) }))
  const { output } = await bundle.generate({
    dir: folder,
    codeSplitting: { groups },
    chunkFileNames: "[name].js",
    keepNames: true,
    minify: false,
    comments: false,
    sourcemap: true,
    sourcemapExcludeSources: true,
  })
  for (const file of output)
    replaceFile(join(folder, file.fileName), file.type === "chunk" ? file.code : String(file.source))
}

/** Another run may be reading the file, so it is never seen half written. */
function replaceFile(path: string, text: string): void {
  if (existsSync(path) && readFileSync(path, "utf8") === text) return
  mkdirSync(dirname(path), { recursive: true })
  writeFileSync(`${path}.${process.pid}`, text)
  renameSync(`${path}.${process.pid}`, path)
}

function entryOf(source: string): string {
  return source.replace(/\.ts$/, "")
}

function withSlashes(path: string): string {
  return path.replaceAll(sep, "/")
}
