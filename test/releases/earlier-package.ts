import { execFileSync } from "node:child_process"
import { existsSync, mkdirSync, rmSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { build } from "rolldown"
import { PACKAGE } from "../package.ts"

/**
 * Builds the main entry point of an earlier commit in .cache/, once, and returns the package's folder. It skips the
 * commit's own build, which needs all its tools. The clone must have the commit, which a shallow one lacks.
 */
export async function buildEarlierPackage(commit: string): Promise<string> {
  const cwd = join(PACKAGE, ".cache/releases", commit)
  if (existsSync(join(cwd, ".built"))) return cwd
  rmSync(cwd, { recursive: true, force: true })
  mkdirSync(cwd, { recursive: true })
  const input = execFileSync("git", ["archive", commit], { cwd: PACKAGE, maxBuffer: Infinity })
  execFileSync("tar", ["-x"], { cwd, input })
  // Today's NATS client lacks modules that 0.2.0 imports.
  const flags = ["--omit=dev", "--ignore-scripts", "--prefer-offline", "--no-audit", "--no-fund"]
  execFileSync("npm", ["ci", "--workspace=framework/lockstep", ...flags], { cwd })
  await build({
    input: join(cwd, "framework/lockstep/src/index.ts"),
    platform: "node",
    tsconfig: false,
    resolve: { conditionNames: ["@lockstep/source", "node", "import", "default"] },
    external: (id) => !/^([./]|@lockstep\/)/.test(id),
    output: { dir: join(cwd, "dist") },
  })
  writeFileSync(join(cwd, ".built"), "")
  return cwd
}
