import { existsSync, readFileSync, statSync } from "node:fs"
import { join, relative, resolve } from "node:path"
import { parseEnv } from "node:util"
import { decodeTextFile } from "@lockstep/replica-service/text"

/** Settings of a real group, which must not affect the development group. */
const GROUP_SETTING = /^LOCKSTEP_(?!CACHE_DIR|NATS_|DETERMINISM|TRACE_KEYS|WATCHDOG_)/i

export function removeGroupSettings(env: NodeJS.ProcessEnv): void {
  // A refused removal of a class names this value as a remedy.
  const acceptsRemoval = env["LOCKSTEP_ACCEPT"]?.includes("removed-class-data") === true
  for (const name of Object.keys(env)) if (GROUP_SETTING.test(name)) Reflect.deleteProperty(env, name)
  if (acceptsRemoval) env["LOCKSTEP_ACCEPT"] = "removed-class-data"
}

/** The files from which the classes get environment variables. */
export class EnvFiles {
  /** The files that may exist. */
  readonly paths: ReadonlyArray<string>
  readonly #areNamed: boolean

  /** Without `named` files, uses the `.env` of the project's folder and then that of the current folder. */
  constructor(named: ReadonlyArray<string>, project: string) {
    this.#areNamed = named.length > 0
    this.paths = this.#areNamed
      ? named.map((path) => resolve(path))
      : [...new Set([join(project, ".env"), resolve(".env")])]
  }

  /** Returns the files' variables that `real` does not set. A later file overrides an earlier one. */
  read(real: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
    // Python's virtual environments are often folders named `.env`.
    const files = this.paths.filter((path) => this.#areNamed || (existsSync(path) && statSync(path).isFile()))
    const variables = files.flatMap((path) => Object.entries(readEnvFile(path)))
    return Object.fromEntries(
      variables.filter(([name]) => real[name] === undefined && !GROUP_SETTING.test(name)),
    )
  }
}

function readEnvFile(path: string): NodeJS.ProcessEnv {
  const name = relative(".", path)
  if (!existsSync(path)) throw new Error(`the file ${name} (--env-file) does not exist`)
  const text = decodeTextFile(readFileSync(path))
  if (text === undefined) throw new Error(`${name} is neither UTF-8 nor UTF-16. Save it as UTF-8`)
  return parseEnv(text.replaceAll(/\r\n?/g, "\n"))
}
