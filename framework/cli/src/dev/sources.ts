import { statSync } from "node:fs"
import { dirname, isAbsolute, join, relative } from "node:path"
import { stripVTControlCharacters } from "node:util"
import { errorMessageOf } from "@lockstep/operator/text"
import { build } from "rolldown"
import { resolveTsconfig, TsconfigCache } from "rolldown/experimental"
import { ACTORS_OUTPUT_OPTIONS, actorsInputOptions } from "../bundle/settings.ts"
import { InstalledPackages } from "./installed-packages.ts"
import { MODULE_PLACE_PLUGIN } from "./module-place.ts"

/** Bundles an actors module with the project files that it imports, and detects changes to those files. */
export class SourceBundler {
  readonly #file: string
  readonly #otherFiles: ReadonlyArray<string>
  /**
   * Inode, size and ctime of each path when it was read. Polling these works with every editor and file
   * system; file notifications do not.
   */
  readonly #stamps = new Map<string, string>()
  #packages: InstalledPackages | undefined

  /** Changes to `otherFiles` are detected too. */
  constructor(file: string, otherFiles: ReadonlyArray<string> = []) {
    this.#file = file
    this.#otherFiles = otherFiles
  }

  /** Whether a source file has changed since the last compilation, successful or not. */
  get haveChanged(): boolean {
    return [...this.#stamps].some(([path, stamp]) => stampOf(path) !== stamp)
  }

  /** Returns the bundled code, which the caller writes to `target`. Does not check types. */
  async compile(target: string): Promise<string> {
    this.#stamps.clear()
    const tsconfigs = new TsconfigCache()
    const packages = (this.#packages = new InstalledPackages(target))
    // The project's packages may be installed after an import of them has failed.
    const project = ["package.json", "node_modules"].map((name) => join(target, "../../..", name))
    for (const path of [...this.#otherFiles, ...project]) this.#watch(path)
    this.#watchSource(this.#file, tsconfigs)
    try {
      const { output } = await build({
        ...actorsInputOptions(this.#file, [
          { name: "stamps", load: (id) => this.#watchSource(id, tsconfigs) },
          packages.plugin,
          MODULE_PLACE_PLUGIN,
        ]),
        treeshake: false,
        write: false,
        output: { ...ACTORS_OUTPUT_OPTIONS, file: target, sourcemap: "inline" },
      })
      return `${output[0].code}\n// Packages: ${packages.digest}\n`
    } catch (cause) {
      const { errors = [cause] } = cause as { errors?: ReadonlyArray<unknown> } // the bundler collects its errors
      throw new Error(stripVTControlCharacters(errors.map(errorMessageOf).join("\n")).trim(), { cause })
    }
  }

  /** Adds the importing source files to Node's message about an import, which names only the bundle. */
  explain(message: string): string {
    const places = this.#packages?.placesNamedIn(message) ?? []
    return [message, ...places.map((place) => `    imported at ${relative(".", place)}`)].join("\n")
  }

  /** Tracks a file, its tsconfig files, and its folder, in which a missing import may appear later. */
  #watchSource(file: string, tsconfigs: InstanceType<typeof TsconfigCache>): undefined {
    if (!isAbsolute(file)) return
    for (const path of [file, dirname(file)]) this.#watch(path)
    try {
      for (const path of resolveTsconfig(file, tsconfigs)?.tsconfigFilePaths ?? []) this.#watch(path)
    } catch {
      // The bundler reports the broken file, which is probably one of these.
      for (let folder = dirname(file); folder !== dirname(folder); folder = dirname(folder))
        this.#watch(join(folder, "tsconfig.json"))
    }
  }

  #watch(path: string): void {
    if (!this.#stamps.has(path)) this.#stamps.set(path, stampOf(path))
  }
}

function stampOf(path: string): string {
  const found = statSync(path, { throwIfNoEntry: false })
  return `${found?.ino} ${found?.size} ${found?.ctimeMs}`
}
