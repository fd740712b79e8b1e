import { configDefaults, defineConfig } from "vitest/config"

const major = Number(process.versions.node.split(".")[0])
if (major < 22)
  throw new Error(
    `Node ${process.version} is too old. Run npm ci, then use npm scripts or npx, which use Node 24 from node_modules/.bin.`,
  )

const source = {
  // Set explicitly: with tsconfig discovery, files outside an "include" would keep raw decorators.
  oxc: { decorator: { legacy: true, emitDecoratorMetadata: true } },
  // Import workspace packages from src, without a build.
  ssr: { resolve: { conditions: ["@lockstep/source"] } },
}

/** Slow tests. Only `npm run test:long` runs them. */
const LONG = "**/*.long.test.ts"

/** Tests under real supervisors, which need root. Only `npm run test:hosts` runs them. */
const HOSTS = "test/hosts/**/*.hosts.test.ts"

/** Tests that modify globals, and therefore need an isolated worker. */
const ALONE = ["framework/actor/test/actors-twice.test.ts", "framework/actor/test/guard.test.ts"]

export default defineConfig({
  ...source,
  test: {
    maxWorkers: 2,
    projects: [
      {
        ...source,
        test: {
          name: "pure",
          // Packages whose tests start neither servers nor processes.
          include: ["framework/{core,actor,replication,testing}/test/**/*.test.ts"],
          exclude: [...configDefaults.exclude, LONG, ...ALONE],
          isolate: false,
          testTimeout: 60_000,
        },
      },
      {
        ...source,
        test: {
          name: "real",
          include: [
            ...ALONE,
            "framework/{cli,lockstep,nats,runtime}/test/**/*.test.ts",
            "{services,samples}/*/test/**/*.test.ts",
            "test/**/*.test.ts",
          ],
          exclude: [...configDefaults.exclude, LONG, HOSTS],
          // Generous, to catch hangs without failing on a busy machine.
          testTimeout: 120_000,
        },
      },
      {
        ...source,
        test: { name: "long", include: [LONG], testTimeout: 300_000 },
      },
      {
        ...source,
        test: { name: "hosts", include: [HOSTS], testTimeout: 600_000, hookTimeout: 600_000 },
      },
    ],
  },
})
