import { execFile } from "node:child_process"
import { join } from "node:path"
import { root } from "../source.ts"

/** Runs a built sample, as a user would. */
export function run(
  sample: string,
  ...args: ReadonlyArray<string>
): Promise<{ readonly code: number; readonly out: string; readonly errors: string }> {
  const program = join(root, "samples", sample, "dist", "main.js")
  return new Promise((resolve) => {
    const child = execFile(process.execPath, [program, ...args], { timeout: 120_000 }, (_, out, errors) =>
      resolve({ code: child.exitCode ?? -1, out, errors }),
    )
  })
}
