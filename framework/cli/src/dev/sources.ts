import { statSync } from "node:fs"
import { dirname, isAbsolute } from "node:path"
import { stripVTControlCharacters } from "node:util"
import { build, type Plugin } from "rolldown"
import { ACTORS_OUTPUT_OPTIONS, actorsInputOptions } from "../build/settings.ts"
import { errorMessageOf } from "../failure.ts"

/** Bundles an actors module with the project files that it imports, and detects changes to those files. */
export class SourceBundler {
  readonly #file: string
  /**
   * Inode, size and ctime of each path when it was read. Polling these works with every editor and file
   * system; file notifications do not.
   */
  readonly #stamps = new Map<string, string>()

  constructor(file: string) {
    this.#file = file
  }

  /** Whether a source file has changed since the last compilation, successful or not. */
  get haveChanged(): boolean {
    return [...this.#stamps].some(([path, stamp]) => stampOf(path) !== stamp)
  }

  /** Returns the bundled code, which the caller writes to `target`. Does not check types. */
  async compile(target: string): Promise<string> {
    this.#stamps.clear()
    this.#watch(this.#file)
    try {
      const { output } = await build({
        ...actorsInputOptions(this.#file, [
          EXTERNAL_PACKAGES_PLUGIN,
          { name: "stamps", load: (id) => this.#watch(id) },
        ]),
        treeshake: false,
        write: false,
        output: { ...ACTORS_OUTPUT_OPTIONS, file: target, sourcemap: "inline" },
      })
      return output[0].code
    } catch (cause) {
      throw new Error(stripVTControlCharacters(errorMessageOf(cause)).trim(), { cause })
    }
  }

  /** Tracks a file and its folder, because a missing import may appear in that folder later. */
  #watch(file: string): undefined {
    if (!isAbsolute(file)) return
    for (const path of [file, dirname(file)])
      if (!this.#stamps.has(path)) this.#stamps.set(path, stampOf(path))
  }
}

/**
 * Bundler plugin that keeps installed packages out of the bundle, so that Node loads them at run time. Path
 * aliases and the project's own workspace packages are still bundled.
 */
const EXTERNAL_PACKAGES_PLUGIN: Plugin = {
  name: "packages",
  async resolveId(id, importer, { kind }) {
    if (/^[.#]|^@oxc-project\/runtime/.test(id) || isAbsolute(id)) return null
    const found = await this.resolve(id, importer, { kind })
    const isInstalled = /^lockstep(\/|$)/.test(id) || found === null || found.id.includes("node_modules")
    return isInstalled ? { id, external: true } : found
  },
}

function stampOf(path: string): string {
  const found = statSync(path, { throwIfNoEntry: false })
  return `${found?.ino} ${found?.size} ${found?.ctimeMs}`
}
