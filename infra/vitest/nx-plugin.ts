// Makes each suite a cached target of @lockstep/test, so that `npm run test:full` repeats none that has passed.
import { reportOf, SUITES } from "./suites.ts"

/** The variables that change what a test does. */
const VARIABLES = ["LOCKSTEP_SOAK", "NATS_SERVER", "OTELCOL", "PROPERTY_SEED", "THOROUGH_CLIENTS"]

const targets = Object.fromEntries(SUITES.map((suite) => [`suite-${suite}`, targetOf(suite)]))

export const createNodes = [
  "test/package.json",
  (files: ReadonlyArray<string>): ReadonlyArray<unknown> =>
    files.map((file) => [file, { projects: { test: { targets } } }]),
]

function targetOf(suite: string): object {
  return {
    // A skipped test fails the totals, so a suite that has lacked a program is not cached.
    command: `vitest run {args} && node infra/scripts/test-totals.mjs ${reportOf(suite)}`,
    options: { env: { TEST_SUITE: suite } },
    cache: true,
    parallelism: false,
    inputs: ["{workspaceRoot}/**/*", "sharedGlobals", ...VARIABLES.map((env) => ({ env }))],
    outputs: [`{workspaceRoot}/${reportOf(suite)}`],
  }
}
