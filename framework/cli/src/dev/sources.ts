import { statSync } from "node:fs"
import { dirname, isAbsolute } from "node:path"
import { stripVTControlCharacters } from "node:util"
import { build, type Plugin } from "rolldown"
import { reasonOf } from "../failure.ts"
import { ELISION } from "./elision.ts"

/** A file of classes with all that it imports of its project. */
export class Sources {
  readonly #file: string
  /** How each was when it was read. Asking works with every editor and file system, which notifications do not. */
  readonly #stamps = new Map<string, string>()

  constructor(file: string) {
    this.#file = file
  }

  /** Since they were compiled, well or not. */
  get haveChanged(): boolean {
    return [...this.#stamps].some(([path, stamp]) => stampOf(path) !== stamp)
  }

  /** The text of one module, to be written to `target`. Types are not checked. */
  async compile(target: string): Promise<string> {
    this.#stamps.clear()
    this.#note(this.#file)
    try {
      const { output } = await build({
        input: this.#file,
        cwd: dirname(this.#file),
        platform: "node",
        logLevel: "silent",
        treeshake: false,
        transform: {
          target: `node${process.versions.node}`,
          decorator: { legacy: true, emitDecoratorMetadata: true },
        },
        plugins: [PACKAGES, ELISION, { name: "stamps", load: (id) => this.#note(id) }],
        write: false,
        output: { file: target, format: "esm", codeSplitting: false, keepNames: true, sourcemap: "inline" },
      })
      return output[0].code
    } catch (cause) {
      throw new Error(stripVTControlCharacters(reasonOf(cause)).trim(), { cause })
    }
  }

  /** Its folder too: a file that is missed may appear there. */
  #note(file: string): undefined {
    if (!isAbsolute(file)) return
    for (const path of [file, dirname(file)])
      if (!this.#stamps.has(path)) this.#stamps.set(path, stampOf(path))
  }
}

/** Node loads what is installed. Aliases and the project's own workspaces are compiled. */
const PACKAGES: Plugin = {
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
