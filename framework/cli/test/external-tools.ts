import { spawnSync } from "node:child_process"
import { existsSync } from "node:fs"
import { delimiter, join } from "node:path"

const FOLDERS = [
  join(import.meta.dirname, "../../../.cache/checkers/bin"),
  ...(process.env["PATH"] ?? "").split(delimiter),
]

/** Finds an external validation tool, as installed by infra/scripts/get-checkers.mjs. */
export function checker(name: string) {
  const program = FOLDERS.map((folder) => join(folder, name)).find((file) => existsSync(file))
  const run = (cwd: string, ...args: ReadonlyArray<string>) => {
    const { status, stdout, stderr } = spawnSync(program ?? name, args, { cwd, encoding: "utf8" })
    return { code: status, stdout, stderr }
  }
  return { isMissing: program === undefined, run }
}
