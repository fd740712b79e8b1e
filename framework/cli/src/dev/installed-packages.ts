import { createHash } from "node:crypto"
import { existsSync, readFileSync } from "node:fs"
import { isBuiltin } from "node:module"
import { dirname, isAbsolute, join, relative } from "node:path"
import { pathToFileURL } from "node:url"
import type { Plugin, PluginContext } from "rolldown"
import { findPackage, packageFolderOf } from "../bundle/packages.ts"

/** Prefixes of generated modules. The rest of the id is the module that they load. */
const REQUIRED = "\0required:"
const IMPORTED = "\0imported:"
/** Files that are bundled even if they are in an installed package, because Node cannot import them there. */
const NEEDS_COMPILER = /\.([mc]?tsx?|jsx|json)$/

/**
 * Keeps installed packages out of the bundle of `lockstep dev`, so that Node loads them from their own folders.
 * Path aliases and workspace packages are bundled.
 */
export class InstalledPackages {
  readonly #bundle: string
  readonly #folders = new Set<string>()
  /** The imports of the source files, by their specifier in the bundle. */
  readonly #imports: Array<{ readonly specifier: string; readonly id: string; readonly importer: string }> =
    []

  constructor(bundle: string) {
    this.#bundle = bundle
  }

  get plugin(): Plugin {
    const resolveImport = this.#resolveImport.bind(this)
    return {
      name: "packages",
      resolveId(id, importer, { kind }) {
        if (importer?.startsWith(REQUIRED) || importer?.startsWith(IMPORTED)) return { id, external: true }
        if (importer === undefined || !isAbsolute(importer)) return null
        if (isBuiltin(id) || /^(\0|@oxc-project\/runtime|data:)/.test(id)) return null
        return resolveImport(this, { id, importer, kind })
      },
      load(id) {
        if (id.startsWith(IMPORTED)) return `export * from ${JSON.stringify(id.slice(IMPORTED.length))}`
        if (!id.startsWith(REQUIRED)) return null
        return `module.exports = require(${JSON.stringify(id.slice(REQUIRED.length, -".cjs".length))})`
      },
    }
  }

  /** A digest of the imported packages' package.json files, which changes with their versions. */
  get digest(): string {
    const hash = createHash("sha256")
    for (const file of [...this.#folders].toSorted().map((folder) => join(folder, "package.json")))
      if (existsSync(file)) hash.update(readFileSync(file))
    return hash.digest("hex").slice(0, 16)
  }

  /** Returns the places of the imports whose specifier an error message of Node quotes. */
  placesNamedIn(message: string): ReadonlyArray<string> {
    const named = this.#imports.filter(({ specifier }) => message.includes(`module '${specifier}'`))
    return [...new Set(named.map(({ id, importer }) => placeOf(id, importer)))]
  }

  async #resolveImport(context: PluginContext, { id, importer, kind }: Import) {
    const isRequire = kind === "require-call"
    if (/^lockstep(\/|$)/.test(id) && findPackage("lockstep", dirname(this.#bundle)) !== undefined) {
      this.#imports.push({ specifier: id, id, importer })
      // CommonJS files must get the same copy of Lockstep as the replica.
      return isRequire ? IMPORTED + id : { id, external: true }
    }
    const found = await context.resolve(id, importer, { kind })
    if (found === null) {
      if (/^[.#]/.test(id) || isAbsolute(id)) return null
      if (kind !== "import-statement" || /^lockstep(\/|$)/.test(id)) return { id, external: true } // may be optional
      return context.error(
        `${relative(".", placeOf(id, importer))}: cannot find "${id}". Install the package, or correct the import.`,
      )
    }
    if (found.id.endsWith(".node")) return `${REQUIRED}${found.id}.cjs`
    const folder = packageFolderOf(found.id)
    if (folder === undefined || folder === packageFolderOf(importer) || NEEDS_COMPILER.test(found.id))
      return found
    this.#folders.add(folder)
    // Between CommonJS files, `import` is compiled to `require`, which finds more names than Node's `import`.
    if (isRequire || (isCommonJs(importer) && isCommonJs(found.id))) return `${REQUIRED}${found.id}.cjs`
    const specifier = this.#findsByName(id, folder) ? id : pathToFileURL(found.id).href
    this.#imports.push({ specifier, id, importer })
    return { id: specifier, external: true }
  }

  /**
   * Whether Node finds the package from the bundle's folder. With pnpm, it does not find the dependencies of a
   * workspace package. Without `exports`, it does not add an extension to a path.
   */
  #findsByName(id: string, folder: string): boolean {
    const [name = ""] = /^(@[^/]+\/)?[^/]+/.exec(id) ?? []
    if (findPackage(name, dirname(this.#bundle)) !== folder) return false
    return id === name || readManifest(folder).exports !== undefined
  }
}

interface Import {
  readonly id: string
  readonly importer: string
  readonly kind: NonNullable<NonNullable<Parameters<PluginContext["resolve"]>[2]>["kind"]>
}

/** Returns the file and line at which `importer` imports `id`. */
function placeOf(id: string, importer: string): string {
  const lines = readFileSync(importer, "utf8").split("\n")
  const index = lines.findIndex((line) => line.includes(`"${id}"`) || line.includes(`'${id}'`))
  return index < 0 ? importer : `${importer}:${index + 1}`
}

/** Whether a file is CommonJS by its extension or its package.json. Its syntax may still be that of a module. */
function isCommonJs(file: string): boolean {
  if (/\.[mc][jt]s$/.test(file)) return /\.c[jt]s$/.test(file)
  for (let folder = dirname(file); folder !== dirname(folder); folder = dirname(folder))
    if (existsSync(join(folder, "package.json"))) return readManifest(folder).type !== "module"
  return true
}

function readManifest(folder: string): { readonly type?: string; readonly exports?: unknown } {
  return JSON.parse(readFileSync(join(folder, "package.json"), "utf8").trimStart()) // may start with a BOM
}
