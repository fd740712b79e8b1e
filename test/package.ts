import { execFileSync } from "node:child_process"
import { globSync, mkdirSync, rmSync, statSync } from "node:fs"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"

/** The repository's root, which is the published package. */
export const PACKAGE = join(import.meta.dirname, "..")

/** A module for `node --import` that makes a process run the bundled package, instead of the workspaces. */
export const PACKAGE_HOOKS = new URL("groups/package-hooks.mjs", import.meta.url).href

/**
 * Rebuilds dist/ if `tsc -b` has compiled anything since it was built. Tests run their processes on this bundle,
 * because it is what users run, and it starts in a third of the time that the workspaces' modules take.
 */
export async function buildPackage(): Promise<void> {
  // Each run has its own lock, so a run that was killed does not block the next.
  const lock = join(PACKAGE, `.cache/package-${process.env["TEST_RUN"] ?? process.ppid}.lock`)
  while (mkdirSync(lock, { recursive: true }) === undefined) await sleep(50)
  try {
    const builtMs = changedMs("dist/manifest.schema.json") // the build's last file
    const inputs = globSync(["{framework,services}/*/dist/.tsbuildinfo", "infra/package/*", "package.json"], {
      cwd: PACKAGE,
    })
    if (inputs.some((file) => changedMs(file) > builtMs))
      execFileSync(process.execPath, ["infra/package/build.ts"], { cwd: PACKAGE, stdio: "inherit" })
  } finally {
    rmSync(lock, { recursive: true })
  }
}

function changedMs(file: string): number {
  return statSync(join(PACKAGE, file), { throwIfNoEntry: false })?.mtimeMs ?? 0
}
