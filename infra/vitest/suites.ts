// Assigns the test files to suites and tiers. `npm run test:full` runs every suite. The two faster tiers take files
// from all suites: `npm test` runs "edit", and .ci/run adds "ci".
import { globSync } from "node:fs"
import { join } from "node:path"
import { timeOf } from "./times.ts"

/** The paths of the long files in each suite. The first match counts, and all other files are in "quick". */
const LONG_SUITES = {
  mutants: /^test\/simulation\/.*mutation/,
  simulation: /^test\/simulation\/|^framework\/testing\//,
  chaos: /^test\/chaos\//,
  "end-to-end": /^test\/(e2e|manual|clients)\//,
  operations: /\/unfinished\./,
  upgrade: /^test\/releases\/|upgrade|changed-|removed-class|rolling-restart|\/(build|schema)\./,
  recovery:
    /backup\.|\/data[.-]|rebuild|recovery|rescue|checkpoints|compact|truncate|disks|damaged-|bulk-load|election|stuck|fatal/,
  scaling: /split|placement|membership|move|replace-replica|rebalance|sites/,
  deploy: /^(framework\/cli|services)\//,
  runtime: /./,
}

export const SUITES: ReadonlyArray<string> = ["quick", ...Object.keys(LONG_SUITES)]

/** The cost below which a file runs in the tier: a quick file in "edit", and a long one in "ci". */
const CPU_SECONDS_MAX = { edit: 0.9, ci: 2 }

/** The files that run in a tier whatever they cost. */
export const CHOSEN = {
  // Together, these run every mode on a real server.
  edit: ["test/conformance/conformance.test.ts", "test/conformance/command-rules.test.ts"],
  ci: [
    "test/chaos/chaos.long.test.ts",
    "test/conformance/conformance.long.test.ts",
    "test/integration/upgrade.long.test.ts",
    "test/manual/examples.long.test.ts",
    "test/simulation/sampled-mutation.long.test.ts",
  ],
}

/** The paths of all quick and long files in the repository. */
export const TEST_FILES: ReadonlyArray<string> = globSync(
  "{{framework,services,samples}/*/test,test}/**/*.test.ts",
  {
    cwd: join(import.meta.dirname, "../.."),
    exclude: ["**/node_modules", "**/*.hosts.test.ts"],
  },
)

/** Returns the files of a suite, or of the tier "edit" or "ci". */
export function filesOf(name: string): ReadonlyArray<string> {
  return TEST_FILES.filter((file) => suiteOf(file) === name || tierOf(file) === name)
}

/** Returns the path of the JSON report that a run of the suite or tier leaves. */
export function reportOf(name: string): string {
  return `.cache/vitest/${name}.json`
}

export function isLong(file: string): boolean {
  return file.endsWith(".long.test.ts")
}

function suiteOf(file: string): string | undefined {
  return isLong(file) ? Object.entries(LONG_SUITES).find(([, paths]) => paths.test(file))?.[0] : "quick"
}

/** Returns the fastest tier that runs the file. */
function tierOf(file: string): "edit" | "ci" | "full" {
  const { cpuSeconds } = timeOf(file)
  if (isLong(file)) return cpuSeconds < CPU_SECONDS_MAX.ci || CHOSEN.ci.includes(file) ? "ci" : "full"
  return cpuSeconds < CPU_SECONDS_MAX.edit || CHOSEN.edit.includes(file) ? "edit" : "ci"
}
