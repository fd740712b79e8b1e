import { globSync, readFileSync } from "node:fs"
import { availableParallelism } from "node:os"
import { join, relative } from "node:path"
import { configDefaults, defineConfig, type TestUserConfig, type ViteUserConfig } from "vitest/config"
import { BaseSequencer, type TestSpecification } from "vitest/node"
import { FILES_MAX } from "./infra/vitest/admission.ts"
import { needsOwnProcess, replacesModules } from "./infra/vitest/isolation.ts"
import { BUNDLED, bundledLibraries } from "./infra/vitest/libraries.ts"
import { orderTestFiles } from "./infra/vitest/schedule.ts"

const major = Number(process.versions.node.split(".")[0])
if (major < 22)
  throw new Error(
    `Node ${process.version} is too old. Run npm ci, then use npm scripts or npx, which use Node 24 from node_modules/.bin.`,
  )

// Tests start thousands of Node processes, which inherit this variable and then share compiled modules.
process.env["NODE_COMPILE_CACHE"] ??= join(import.meta.dirname, ".cache/compiled")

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

/** Slow tests. Only `npm run test:long` runs them. */
const LONG = "**/*.long.test.ts"

/** Tests under real supervisors, which need root. Only `npm run test:hosts` runs them. */
const HOSTS = "test/hosts/**/*.hosts.test.ts"

/** The quick tests that may start servers and processes. */
const REAL = [
  "framework/{cli,console,lockstep,nats,operator,runtime}/test/**/*.test.ts",
  "{services,samples}/*/test/**/*.test.ts",
  "test/**/*.test.ts",
]

const realFiles = globSync(REAL, { cwd: import.meta.dirname, exclude: [LONG, HOSTS, "**/node_modules"] })
const realFilesWhere = (isSelected: (text: string) => boolean): Array<string> =>
  realFiles.filter((file) => isSelected(readFileSync(join(import.meta.dirname, file), "utf8")))

/** Quick tests that change or examine their whole process, and therefore need a worker of their own. */
const ALONE = [
  "framework/actor/test/actors-twice.test.ts",
  "framework/actor/test/guard.test.ts",
  ...realFilesWhere(needsOwnProcess),
]

/** Those of them that replace or reload modules, and therefore need Vitest to load each source file. */
const UNBUNDLED = realFilesWhere(replacesModules)

/** Limits that only catch hangs. They are generous, because several files share each core. */
const patient = { hookTimeout: 120_000, expect: { poll: { timeout: 15_000 } } }

/** Files that may wait begin when the cores have room for them. */
const admitted = {
  maxWorkers: FILES_MAX,
  setupFiles: ["infra/vitest/before-file.ts"],
  sequence: { groupOrder: 2 },
}

/** Orders the files of each project. Projects stay apart, because a worker is reused only for the very next file. */
class MixingSequencer extends BaseSequencer {
  override async sort(files: Array<TestSpecification>): Promise<Array<TestSpecification>> {
    // oxlint-disable-next-line unicorn/no-array-sort -- a method of the sequencer, not of an array
    const projects = Map.groupBy(await super.sort(files), ({ project }) => project)
    return [...projects.values()].flatMap((own) => {
      const byPath = Map.groupBy(own, ({ moduleId }) => relative(import.meta.dirname, moduleId))
      return orderTestFiles([...byPath.keys()]).flatMap((path) => byPath.get(path) ?? [])
    })
  }
}

export default defineConfig({
  ...source,
  test: {
    globalSetup: ["infra/vitest/admission.ts", "infra/vitest/memory-folder.ts"],
    sequence: { sequencer: MixingSequencer },
    projects: [
      bundled({
        name: "pure",
        // Packages whose tests start neither servers nor processes.
        include: ["framework/{core,actor,replication,testing}/test/**/*.test.ts"],
        exclude: [...configDefaults.exclude, LONG, ...ALONE],
        isolate: false,
        // These tests never wait, and each further worker would load the framework again.
        maxWorkers: Math.min(availableParallelism(), FILES_MAX),
        sequence: { groupOrder: 1 },
        testTimeout: 60_000,
      }),
      bundled({
        name: "alone",
        include: ALONE,
        exclude: UNBUNDLED,
        ...admitted,
        ...patient,
        testTimeout: 120_000,
      }),
      {
        ...source,
        test: { name: "unbundled", include: UNBUNDLED, ...admitted, ...patient, testTimeout: 120_000 },
      },
      bundled({
        name: "real",
        include: REAL,
        exclude: [...configDefaults.exclude, LONG, HOSTS, ...ALONE],
        isolate: false,
        ...admitted,
        ...patient,
        testTimeout: 120_000,
      }),
      bundled({
        name: "long",
        include: [LONG],
        ...admitted,
        ...patient,
        testTimeout: 300_000,
      }),
      {
        ...source,
        test: { name: "hosts", include: [HOSTS], testTimeout: 600_000, hookTimeout: 600_000 },
      },
    ],
  },
})
