import { readFileSync } from "node:fs"
import { availableParallelism } from "node:os"
import { join, relative } from "node:path"
import { defineConfig, type TestUserConfig, type ViteUserConfig } from "vitest/config"
import { BaseSequencer, type TestSpecification } from "vitest/node"
import { needsOwnProcess, replacesModules } from "./infra/vitest/isolation.ts"
import { BUNDLED, bundledLibraries } from "./infra/vitest/libraries.ts"
import { filesOf, isLong, reportOf, TEST_FILES } from "./infra/vitest/suites.ts"
import { timeOf } from "./infra/vitest/times.ts"

const major = Number(process.versions.node.split(".")[0])
if (major < 26)
  throw new Error(
    `Node ${process.version} is too old. Run npm ci, then use npm scripts or npx, which use the Node in node_modules/.bin.`,
  )

// Tests start thousands of Node processes, which inherit this variable and then share compiled modules.
process.env["NODE_COMPILE_CACHE"] ??= join(import.meta.dirname, ".cache/compiled")
// The workers of one run, and the programs that they start, share a lock on dist/ under this name.
process.env["TEST_RUN"] ??= String(process.pid)

const source = {
  // Set explicitly: with tsconfig discovery, files outside an "include" would keep raw decorators.
  oxc: { decorator: { legacy: true, emitDecoratorMetadata: true } },
  // Import workspace packages from src, without a build.
  ssr: { resolve: { conditions: ["@lockstep/source"] } },
}

/**
 * A worker runs much code for a short time, beside others. V8's defaults assume spare cores for its optimising
 * compilers, and shrink the heap whenever a test waits.
 */
const V8_FLAGS = [
  "--invocation-count-for-maglev=2000",
  "--invocation-count-for-turbofan=30000",
  "--no-memory-reducer",
]

/** The settings of a project whose tests import the libraries from a bundle. */
const bundled = (test: TestUserConfig): ViteUserConfig => ({
  ...source,
  plugins: [bundledLibraries()],
  test: { ...test, execArgv: V8_FLAGS, server: { deps: { external: [BUNDLED] } } },
})

/** The npm scripts name a suite or a tier, and `npx vitest` can reach every file. */
const suite = process.env["TEST_SUITE"]
const files = suite === undefined ? TEST_FILES : filesOf(suite)
const hosts = suite === undefined ? ["test/hosts/**/*.hosts.test.ts"] : []
const {
  pure = [],
  alone = [],
  unbundled = [],
  real = [],
  long = [],
  heavy = [],
} = Object.groupBy(files, projectOf)

/** A project is a way to run a file. It does not depend on the file's suite. */
function projectOf(file: string): "pure" | "alone" | "unbundled" | "real" | "long" | "heavy" {
  if (/\/(shop-split|chaos\/primary-backup\/primary-backup|upgrade-project)\.long/.test(file)) return "heavy"
  const text = readFileSync(join(import.meta.dirname, file), "utf8")
  if (isLong(file)) return replacesModules(text) ? "unbundled" : "long"
  if (/^framework\/actor\/test\/(actors-twice|guard|temporal)\.test/.test(file)) return "alone"
  // The tests of these packages start neither servers nor processes.
  if (/^framework\/(core|actor|replication|testing)\//.test(file)) return "pure"
  if (replacesModules(text)) return "unbundled"
  return needsOwnProcess(text) ? "alone" : "real"
}

/** More files run at once than two cores could compute, because most spend much of their time waiting. */
const WORKERS = 4

const setupFiles = ["infra/vitest/before-file.ts"]

/** The settings of files that may wait. The limits only catch hangs, because several files share each core. */
const waiting = {
  setupFiles,
  maxWorkers: WORKERS,
  sequence: { groupOrder: 2 },
  testTimeout: 120_000,
  hookTimeout: 120_000,
  expect: { poll: { timeout: 15_000 } },
}

/** Starts the longest files first, so that none is left to run alone at the end. */
class LongestFirst extends BaseSequencer {
  /** Projects stay apart, because a worker is reused only for the very next file. */
  override async sort(specs: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    return [...Map.groupBy(longestFirst(specs), ({ project }) => project).values()].flat()
  }

  override async shard(specs: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    const { index = 1, count = 1 } = this.ctx.config.shard ?? {}
    return longestFirst(specs).filter((_, place) => place % count === index - 1)
  }
}

function longestFirst(specs: Array<TestSpecification>): Array<TestSpecification> {
  return specs.toSorted((a, b) => secondsOf(b) - secondsOf(a) || (a.moduleId < b.moduleId ? -1 : 1))
}

function secondsOf({ moduleId }: TestSpecification): number {
  return timeOf(relative(import.meta.dirname, moduleId)).wallSeconds
}

export default defineConfig({
  ...source,
  test: {
    globalSetup: ["infra/vitest/hangs.ts", "infra/vitest/memory-folder.ts", "infra/vitest/property-seed.ts"],
    ...(suite !== undefined && { reporters: ["default", ["json", { outputFile: reportOf(suite) }]] }),
    sequence: { sequencer: LongestFirst },
    projects: [
      bundled({
        name: "pure",
        include: pure,
        setupFiles,
        isolate: false,
        // These tests never wait, and each further worker would load the framework again.
        maxWorkers: Math.min(availableParallelism(), WORKERS),
        sequence: { groupOrder: 1 },
        testTimeout: 60_000,
      }),
      bundled({ name: "alone", include: alone, ...waiting }),
      { ...source, test: { name: "unbundled", include: unbundled, ...waiting } },
      bundled({ name: "real", include: real, isolate: false, ...waiting }),
      bundled({ name: "long", include: long, ...waiting, testTimeout: 300_000 }),
      // Each of these files keeps two cores busy by itself, so it runs after all others of its suite.
      bundled({
        name: "heavy",
        include: heavy,
        ...waiting,
        testTimeout: 300_000,
        sequence: { groupOrder: 3 },
      }),
      // These tests need root. Only `npm run test:hosts` runs them.
      {
        ...source,
        test: { name: "hosts", include: hosts, testTimeout: 600_000, hookTimeout: 600_000 },
      },
    ],
  },
})
