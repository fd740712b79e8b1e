import { spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, writeFileSync } from "node:fs"
import { delimiter, join } from "node:path"
import { root } from "../source.ts"

/** Set by `npm run test:clients`, which adds the checks that are too slow for CI. */
export const IS_THOROUGH = process.env["THOROUGH_CLIENTS"] === "1"
export const THOROUGH_TIMEOUT_MS = 14 * 60_000

export const NODE_MODULES = join(root, ".cache/openapi-typescript/node_modules")
const FOLDERS = [join(root, ".cache/http-checkers/bin"), join(NODE_MODULES, ".bin")]
export const LACKS_TOOLS = !IS_THOROUGH && !FOLDERS.every((folder) => existsSync(folder))

/** Runs a program that `get-checkers.mjs` has installed, or one on the PATH. It must succeed. Returns its stdout. */
export async function runTool(
  folder: string,
  program: string,
  ...args: ReadonlyArray<string>
): Promise<string> {
  const env = { ...process.env, PATH: [...FOLDERS, process.env["PATH"]].join(delimiter), PYTHONPATH: folder }
  const child = spawn(program, args, { cwd: folder, env, timeout: THOROUGH_TIMEOUT_MS })
  let [out, errors] = ["", ""]
  child.stdout.setEncoding("utf8").on("data", (text) => (out += text))
  child.stderr.setEncoding("utf8").on("data", (text) => (errors += text))
  const [code] = await once(child, "close")
  if (code !== 0) throw new Error(`${program} exited with ${code}:\n${out}${errors}`)
  return out
}

/** Runs all of Schemathesis's checks against a gateway, and returns its report. */
export function runSchemathesis(
  folder: string,
  gateway: string,
  ...flags: ReadonlyArray<string>
): Promise<string> {
  const hooks = JSON.stringify(join(import.meta.dirname, "limits.py"))
  // An event stream has no end. Without this setting, each one is read until the request times out.
  writeFileSync(join(folder, "schemathesis.toml"), `max-stream-events = 1\nhooks = ${hooks}\n`)
  const examples = process.env["SCHEMATHESIS_EXAMPLES"] ?? (IS_THOROUGH ? "200" : "3")
  return runTool(
    folder,
    "schemathesis",
    "run",
    `${gateway}/openapi.json`,
    "--max-examples",
    examples,
    ...flags,
  )
}
