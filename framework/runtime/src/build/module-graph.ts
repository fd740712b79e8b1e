import { existsSync, readFileSync } from "node:fs"
import { isBuiltin } from "node:module"
import { basename, join } from "node:path"
import { digest } from "@lockstep/core"
import { asBundledBefore, type DigestedFile } from "./earlier/versions.ts"
import { type ModuleImport, type FileImports, importsOf } from "./imports.ts"
import { ImportResolver } from "./resolver.ts"

/**
 * The modules and packages that a set of entry files loads, directly or indirectly. `files` and `packages`
 * are the same on every platform and in every install directory. `warnings` may differ.
 */
export interface ModuleDependencies {
  /** Digests of the project's modules, workspace packages included, in breadth-first order. */
  readonly files: ReadonlyArray<DigestedFile>
  /**
   * Versions of the installed packages that the modules depend on, directly or indirectly, by package name.
   */
  readonly packages: ReadonlyMap<string, string>
  /** The names of those packages that the modules import themselves. */
  readonly imported: ReadonlySet<string>
  /** One message for each import that could not be followed. */
  readonly warnings: ReadonlyArray<string>
}

/**
 * Returns the modules and packages that the `entries` files load, directly or indirectly. Follows the imports
 * of project files, and the declared dependencies of installed packages. An import that cannot be resolved
 * causes only a warning: the program has already loaded, so that import must be optional or handled by a
 * custom loader.
 */
export function dependenciesOfFiles(entries: ReadonlyArray<string>): ModuleDependencies {
  return new ModuleGraph(entries.map((file) => findBundleAround(file) ?? file)).walk()
}

/**
 * The start of an actors module that `lockstep build` wrote. Such a module changes whenever the classes or
 * their packages do, so its imports are not followed. A release does not contain the parser that finds them.
 */
const BUNDLE_HEADER = "// Bundled by `lockstep build`."

/** Returns the actors module of the release whose `node_modules` holds `file`, if there is one. */
function findBundleAround(file: string): string | undefined {
  return [...file.matchAll(/[\\/]node_modules[\\/]/g)]
    .map(({ index }) => join(file.slice(0, index), "actors.js"))
    .find((path) => existsSync(path) && readFileSync(path, "latin1").startsWith(BUNDLE_HEADER))
}

/**
 * Maximum number of modules that are analysed to compute the build digest. A service with more modules must
 * identify its code with the `build` option of `host()`.
 */
const FILES_MAX = 5000
/**
 * Matches the names of Lockstep's own packages. The build digest omits these packages, and includes the
 * constant `SEMANTICS_VERSION` instead.
 */
const LOCKSTEP_PACKAGE = /^(lockstep|@lockstep\/[^/]+)(\/|$)/
/** Matches dependencies that are only needed for types, and may be absent from a production install. */
const TYPES_ONLY = /^(typescript$|@types\/)/
const SCRIPT = /\.[mc]?[jt]sx?$/
const PACKAGE_NAME = /^(@[^/]+\/)?[^./#][^/]*/
/** Matches the root directory of the installed package that contains a path. */
const INSTALLED = /^.*[\\/]node_modules[\\/](@[^\\/]+[\\/])?[^.\\/][^\\/]*(?=[\\/])/

/** Caches the imports of each file, because one process may start many replicas. */
const parsed = new Map<string, FileImports & { readonly id: string }>()

/** A module or package.json that imports something. `id` does not depend on the install location. */
interface Importer {
  readonly path: string
  readonly id: string
}

interface Manifest {
  readonly name?: string
  readonly version?: string
  readonly os?: unknown
  readonly cpu?: unknown
  readonly dependencies?: Readonly<Record<string, string>>
  readonly optionalDependencies?: Readonly<Record<string, string>>
  readonly peerDependencies?: Readonly<Record<string, string>>
}

/**
 * Records that one module or package (the importer) depends on a particular version of an installed package.
 */
interface PackageUse {
  readonly name: string
  readonly version: string
  readonly importer: string
}

class ModuleGraph {
  /** Files to visit. Grows during the walk. */
  readonly #queue: Set<string>
  readonly #files: Array<DigestedFile> = []
  readonly #visitedPackages = new Set<string>()
  readonly #uses: Array<PackageUse> = []
  readonly #warnings = new Set<string>()
  #loadedResolver: ImportResolver | undefined

  constructor(entries: ReadonlyArray<string>) {
    this.#queue = new Set(entries)
  }

  walk(): ModuleDependencies {
    for (const path of this.#queue) {
      if (this.#files.length === FILES_MAX) {
        this.#warn(path, `was not analysed, because the application imports more than ${FILES_MAX} modules`)
        break
      }
      this.#attempt(path, "cannot be analysed", () => this.#addFile(path))
    }
    const byName = [...Map.groupBy(this.#uses, ({ name }) => name)].toSorted(([a], [b]) => (a < b ? -1 : 1))
    const packages = new Map(byName.map(([name, uses]) => [name, versionsOf(uses)]))
    const modules = new Set(this.#files.map(([, id]) => id))
    const imported = new Set(this.#uses.flatMap(({ name, importer }) => (modules.has(importer) ? name : [])))
    return { files: this.#files, packages, imported, warnings: [...this.#warnings] }
  }

  get #resolver(): ImportResolver {
    return (this.#loadedResolver ??= new ImportResolver())
  }

  #addFile(path: string): void {
    const bytes = readFileSync(path)
    const isScript = SCRIPT.test(path)
    // Line endings depend on the checkout, and mean nothing in these languages.
    const text = isScript || path.endsWith(".json") ? bytes.toString().replaceAll("\r\n", "\n") : undefined
    const id = idOf(text ?? bytes)
    const isBundle = text?.startsWith(BUNDLE_HEADER) === true
    this.#files.push([basename(path), id, isBundle ? idOf(asBundledBefore(text)) : id])
    if (!isScript || text === undefined || isBundle) return
    let found = parsed.get(path)
    if (found?.id !== id) parsed.set(path, (found = { id, ...importsOf(path, text) }))
    for (const problem of found.problems) this.#warn(path, problem)
    for (const one of found.imports)
      this.#attempt(path, `imports "${one.specifier}", which cannot be resolved`, () =>
        this.#addImport(one, { path, id }),
      )
  }

  #addImport(imported: ModuleImport, importer: Importer): void {
    const { specifier } = imported
    if (isBuiltin(specifier) || LOCKSTEP_PACKAGE.test(specifier) || specifier.startsWith("data:")) return
    const { path, error } = this.#resolver.resolve(imported, importer.path)
    if (path === undefined) {
      // A loader may accept a subpath that Node refuses. The package's version covers it.
      const name = PACKAGE_NAME.exec(specifier)?.[0]
      const manifest = name === undefined ? undefined : this.#resolver.manifest(name, importer.path).path
      if (manifest === undefined || !INSTALLED.test(manifest)) throw new Error(error)
      return this.#addPackage(manifest, importer)
    }
    const folder = /^([./]|file:)/.test(specifier) ? undefined : INSTALLED.exec(path)?.[0]
    // A workspace package keeps its version while its code changes, so its contents count.
    if (folder === undefined || folder === INSTALLED.exec(importer.path)?.[0]) this.#queue.add(path)
    else this.#addPackage(join(folder, "package.json"), importer)
  }

  #addPackage(path: string, importer: Importer): void {
    const manifest = readManifest(path)
    const { name = basename(join(path, "..")), version = "" } = manifest
    this.#uses.push({ name, version, importer: importer.id })
    if (this.#visitedPackages.has(path)) return
    this.#visitedPackages.add(path)
    const all = { ...manifest.dependencies, ...manifest.optionalDependencies, ...manifest.peerDependencies }
    for (const dependency of Object.keys(all).toSorted())
      this.#attempt(path, `depends on "${dependency}", which cannot be resolved`, () =>
        this.#addDependency(dependency, manifest, { path, id: `${name}@${version}` }),
      )
  }

  #addDependency(name: string, dependent: Manifest, importer: Importer): void {
    if (LOCKSTEP_PACKAGE.test(name) || TYPES_ONLY.test(name)) return
    const isRequired =
      dependent.dependencies?.[name] !== undefined && dependent.optionalDependencies?.[name] === undefined
    const { path, error } = this.#resolver.manifest(name, importer.path)
    if (path === undefined) {
      if (isRequired) throw new Error(error)
    } else if (!INSTALLED.test(path)) this.#addImport({ specifier: name, kind: "import" }, importer)
    else if (isRequired || !isPlatformSpecific(readManifest(path))) this.#addPackage(path, importer)
  }

  #attempt(path: string, failure: string, action: () => void): void {
    try {
      action()
    } catch (cause) {
      this.#warn(path, `${failure} (${cause instanceof Error ? cause.message : String(cause)})`)
    }
  }

  #warn(path: string, problem: string): void {
    this.#warnings.add(
      `${path} ${problem}. Replicas compare a hash of their code to detect version differences, and this hash omits the code that could not be analysed. If actor commands use the omitted code, set LOCKSTEP_BUILD (or the \`build\` option of host()) to a value that changes with every code version, such as the commit id.`,
    )
  }
}

function readManifest(path: string): Manifest {
  return JSON.parse(readFileSync(path, "utf8").trimStart()) as Manifest // a package.json, perhaps with a BOM
}

/**
 * Whether a package is limited to certain operating systems or CPUs, as a prebuilt binary is. If such a
 * package is an optional dependency, the digest that identifies the application's code omits the package. The
 * digest still includes the version of the parent package that declares the dependency.
 */
function isPlatformSpecific({ os, cpu }: Manifest): boolean {
  return os !== undefined || cpu !== undefined
}

function idOf(contents: string | Buffer): string {
  return digest(Buffer.from(contents)).slice(0, 16)
}

/**
 * Formats the installed versions of one package as a string. If several versions are installed, appends a
 * digest of the mapping from each importer to the version that it uses.
 */
function versionsOf(uses: ReadonlyArray<PackageUse>): string {
  const versions = [...new Set(uses.map(({ version }) => version))].toSorted()
  if (versions.length === 1) return versions.join()
  const edges = [...new Set(uses.map(({ importer, version }) => `${importer} ${version}`))].toSorted()
  return `${versions.join(", ")} (${digest(Buffer.from(edges.join("\n"))).slice(0, 16)})`
}
