import { readFileSync } from "node:fs"
import { join } from "node:path"
import type { Application } from "../application.ts"
import { readFiles } from "../file-set.ts"

/**
 * Returns the classes and packages of the release in `folder`, byte for byte. A group that was killed needs exactly
 * those, and a later bundler would write other bytes for the same sources.
 */
export function applicationOfRelease(folder: string): Application {
  const entryPoints = new Set(Object.keys(lockstepOfRelease(folder).exports).map((path) => path.slice(2)))
  const files = readFiles(folder, /^(release\.json$|node_modules\/lockstep\/)/)
  return { files, entryPoints, usesYjs: entryPoints.has("yjs"), warnings: [] }
}

/** Returns the `package.json` of the Lockstep in a release. */
export function lockstepOfRelease(folder: string): { readonly version: string; readonly exports: object } {
  return JSON.parse(readFileSync(join(folder, "node_modules/lockstep/package.json"), "utf8"))
}
