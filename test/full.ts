import { spawnSync } from "node:child_process"
import { rmSync } from "node:fs"
import { reportOf, SUITES } from "../infra/vitest/suites.ts"
import { commandLine, misuse } from "./command-line.ts"

const USAGE = `
Runs all quick and long tests, one suite after another. A suite that has passed on the same files is not repeated.

  npm run test:full -- [--suite NAME]… [--shard I/N] [--no-cache]

  --suite NAME   only this suite, or several with commas: ${SUITES.join(", ")}
  --shard I/N    only the I-th of N parts of each suite's files
  --no-cache     also repeat the suites that have passed

The last line counts the tests. The exit code is 1 if one has failed, or was skipped for lack of a program.
`
const { values: options } = commandLine(USAGE, {
  options: {
    suite: { type: "string", multiple: true, default: [...SUITES] },
    shard: { type: "string" },
    "no-cache": { type: "boolean", default: false },
  },
})
const suites = [...new Set(options.suite.flatMap((names) => names.split(",")))]
for (const suite of suites)
  if (!SUITES.includes(suite)) misuse(`Unknown suite ${suite}. Choose from: ${SUITES.join(", ")}.`)
const flags = [
  `--targets=${suites.map((suite) => `suite-${suite}`).join()}`,
  "--output-style=stream-without-prefixes",
  ...(options["no-cache"] ? ["--skip-nx-cache"] : []),
  ...(options.shard === undefined ? [] : shardFlags(options.shard)),
]

if (!succeeds("npm", "run", "pretest") || !succeeds("node", "infra/scripts/get-checkers.mjs")) process.exit(1)
// Nx restores the report of a cached suite. No report of an earlier run may stand in for one that is missing.
const reports = suites.map(reportOf)
for (const report of reports) rmSync(report, { force: true })
if (!succeeds("nx", "run-many", ...flags)) process.exitCode = 1
if (!succeeds("node", "infra/scripts/test-totals.mjs", ...reports)) process.exitCode = 1

function shardFlags(shard: string): Array<string> {
  const [, index = 0, count = 0] = /^(\d+)\/(\d+)$/.exec(shard)?.map(Number) ?? []
  if (index < 1 || index > count) misuse(`--shard must be a part such as 1/3, not ${shard}.`)
  // A suite may have fewer files than there are shards.
  return [`--shard=${shard}`, "--passWithNoTests"]
}

function succeeds(program: string, ...args: Array<string>): boolean {
  // Nx would force colours on every program whose output a test reads.
  return (
    spawnSync(program, args, { stdio: "inherit", env: { ...process.env, FORCE_COLOR: "0" } }).status === 0
  )
}
