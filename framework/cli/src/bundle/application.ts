import { existsSync } from "node:fs"
import { isBuiltin } from "node:module"
import { dirname, isAbsolute, join, relative } from "node:path"
import { BUNDLE_HEADER } from "@lockstep/replica-service/release"
import { build, type OutputChunk, type Plugin } from "rolldown"
import { digestOfFiles, type FileSet, jsonFile } from "./file-set.ts"
import { copyPackages, findPackage, packageFolderOf, packageNameOf } from "./packages.ts"
import { findPathUses } from "./path-uses.ts"
import { ACTORS_OUTPUT_OPTIONS, actorsInputOptions } from "./settings.ts"

/** The user's part of a release: `actors.js`, and the packages that cannot be bundled into it. */
export interface Application {
  readonly files: FileSet
  /** Whether the classes use Yjs, so that the release needs `lockstep/yjs`. */
  readonly usesYjs: boolean
  /** The entry points of Lockstep that the classes import, such as `effect` for `lockstep/effect`. */
  readonly entryPoints: ReadonlySet<string>
  readonly warnings: ReadonlyArray<string>
}

/**
 * Bundles the actors module `file` with its packages. A package that needs its own folder, as a native addon
 * does, is copied instead. Throws an error that names any project file which cannot work in a bundle.
 */
export async function bundleApplication(file: string): Promise<Application> {
  const imports: Imports = { entry: file, copied: new Map(), entryPoints: new Set() }
  for (;;) {
    const copiedCount = imports.copied.size
    const chunk = await bundle(imports)
    const warnings = inspectModules(chunk, imports)
    if (imports.copied.size > copiedCount) continue
    const packages = copyPackages(imports.copied)
    // Replicas hash only this file, so it must change with the copied packages.
    const header = `${BUNDLE_HEADER} Copied packages: ${digestOfFiles(packages)}\n`
    const files = new Map([
      ["actors.js", Buffer.from(header + chunk.code)],
      ["package.json", jsonFile({ private: true, type: "module" })],
      ...packages,
    ])
    return { files, usesYjs: imports.copied.has("yjs"), entryPoints: imports.entryPoints, warnings }
  }
}

/** What the bundle leaves for Node to load. The collections grow while the bundler runs. */
interface Imports {
  readonly entry: string
  /** The folders of the packages to copy, by name. */
  readonly copied: Map<string, string>
  readonly entryPoints: Set<string>
}

async function bundle(imports: Imports): Promise<OutputChunk> {
  const { output } = await build({
    ...actorsInputOptions(imports.entry, [importsPlugin(imports)]),
    experimental: { attachDebugInfo: "none" }, // these comments hold paths of this machine
    write: false,
    output: { ...ACTORS_OUTPUT_OPTIONS, comments: { legal: true, annotation: false, jsdoc: false } },
  })
  return output[0]
}

/** Bundler plugin that keeps Lockstep and the copied packages out of the bundle. */
function importsPlugin({ entry, copied, entryPoints }: Imports): Plugin {
  return {
    name: "imports",
    async resolveId(id, importer, { kind }) {
      if (importer === undefined || isBuiltin(id) || /^(\0|@oxc-project\/runtime)/.test(id)) return null
      // The classes and `lockstep/yjs` must share one instance of Yjs.
      const yjs = /^(lockstep\/yjs$|yjs(\/|$))/.test(id) ? findPackage("yjs", dirname(importer)) : undefined
      if (yjs !== undefined && !copied.has("yjs")) copied.set("yjs", yjs)
      if (id.startsWith("lockstep/")) entryPoints.add(id.slice("lockstep/".length))
      if (/^lockstep(\/|$)/.test(id)) return { id, external: true }
      const found = await this.resolve(id, importer, { kind })
      const isInPackage = packageFolderOf(importer) !== undefined
      if (found === null && kind === "import-statement" && !isInPackage)
        throw new Error(`${relative(dirname(entry), importer)} imports "${id}", which cannot be found`)
      if (found === null) return isInPackage ? { id, external: true } : null // packages have optional imports
      const folder = packageFolderOf(found.id)
      if (folder === undefined && found.id.endsWith(".node"))
        throw new Error(
          `${relative(dirname(entry), found.id)} is a native addon outside a package. Move it into an installed package`,
        )
      if (folder === undefined) return found
      const isCopied = copied.get(packageNameOf(folder)) === folder && !/^[.#]/.test(id) && !isAbsolute(id)
      if (isCopied) return { id, external: true }
      if (!found.id.endsWith(".node") && !existsSync(join(folder, "binding.gyp"))) return found
      markCopied(copied, folder)
      return { id, external: true }
    },
    // `lockstep dev` removes nothing from the project's own files.
    transform: (_, id) =>
      isAbsolute(id) && packageFolderOf(id) === undefined ? { moduleSideEffects: "no-treeshake" } : null,
  }
}

/** Marks the bundled packages that need their own folder for copying. Returns warnings about project files. */
function inspectModules({ modules }: OutputChunk, { entry, copied }: Imports): ReadonlyArray<string> {
  const warnings: Array<string> = []
  for (const [file, { code }] of Object.entries(modules)) {
    const uses = isAbsolute(file) ? findPathUses(file, code ?? "") : undefined
    if (uses === undefined) continue
    const [folder, name] = [packageFolderOf(file), relative(dirname(entry), file)]
    if (folder !== undefined) markCopied(copied, folder)
    else if (uses.computedImport !== undefined)
      throw new Error(
        `${name} loads a module whose name is only known at run time: ${uses.computedImport}. Import each module by its name`,
      )
    else if (uses.neighbour !== undefined)
      throw new Error(
        `${name} reads ${uses.neighbour} by its path, and a release holds only what is imported. Import the data, for example as JSON`,
      )
    else
      warnings.push(
        `${name} uses its own path (${uses.ownPath}). A release does not hold the files around it.`,
      )
  }
  return warnings
}

function markCopied(copied: Map<string, string>, folder: string): void {
  const name = packageNameOf(folder)
  if ((copied.get(name) ?? folder) !== folder)
    throw new Error(
      `the package ${name} cannot be bundled, and the classes use two installations of it. Install only one version`,
    )
  copied.set(name, folder)
}
