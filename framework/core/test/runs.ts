import { readFileSync } from "node:fs"
import { glob } from "node:fs/promises"
import { join } from "node:path"
import { expect } from "vitest"

/**
 * Returns the number of runs for a property test: `thorough` in a `*.long.test.ts` file, otherwise `quick`
 * (default: a tenth).
 */
export function runs(thorough: number, quick = Math.max(thorough / 10, RUNS_MIN)): number {
  const isLong = expect.getState().testPath?.endsWith(".long.test.ts") === true
  return isLong ? thorough : Math.min(Math.ceil(quick), thorough)
}

const RUNS_MIN = 10

/**
 * Imports every test file under `folder` that calls `runs`, so that its tests run as part of the calling
 * file.
 */
export async function importProperties(folder: string): Promise<void> {
  for await (const file of glob("**/*.test.ts", { cwd: folder })) {
    const path = join(folder, file)
    if (!file.endsWith(".long.test.ts") && /\bruns\(/.test(readFileSync(path, "utf8"))) await import(path)
  }
}
