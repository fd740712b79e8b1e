import { configDefaults, defineConfig } from "vitest/config"

const major = Number(process.versions.node.split(".")[0])
if (major < 22)
  throw new Error(
    `Node ${process.version}: run through npm scripts or npx after npm ci (Node 24 is in node_modules/.bin)`,
  )

const source = {
  // do not rely on tsconfig discovery: files outside a tsconfig "include" would keep raw decorators
  oxc: { decorator: { legacy: true, emitDecoratorMetadata: true } },
  // workspace packages are tested from src, no build step
  ssr: { resolve: { conditions: ["@lockstep/source"] } },
}

/** Tests that take long by themselves run with `npm run test:all` only. */
const LONG = "**/*.long.test.ts"

/** They change what is global, so no other file may follow them in their worker. */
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
          // packages that start neither servers nor processes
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
          exclude: [...configDefaults.exclude, LONG],
          // a bound on hanging, not on slowness: two cores may be busy with other things
          testTimeout: 120_000,
        },
      },
      {
        ...source,
        test: { name: "long", include: [LONG], testTimeout: 300_000 },
      },
    ],
  },
})
