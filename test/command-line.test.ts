import { spawnSync } from "node:child_process"
import { describe, expect, it } from "vitest"
import { root } from "./source.ts"

const HOOKS = new URL("../infra/scripts/ts-hooks.mjs", import.meta.url).href

/** The entry points of the scripts in package.json. */
const COMMANDS = {
  simulate: "test/simulation/main.ts",
  mutants: "test/simulation/mutation.ts",
  bench: "test/bench/main.ts",
  chaos: "test/chaos/main.ts",
  "test:full": "test/full.ts",
  soak: "test/soak/main.ts",
}

function run(file: string, argument: string): { status: number | null; stdout: string; stderr: string } {
  const options = ["--conditions=@lockstep/source", "--import", HOOKS, file, argument]
  return spawnSync(process.execPath, options, { cwd: root, encoding: "utf8", timeout: 30_000 })
}

describe("npm run", () => {
  it.each(Object.entries(COMMANDS))("%s -- --help prints the usage and exits", (name, file) => {
    expect(run(file, "--help")).toMatchObject({
      status: 0,
      stdout: expect.stringContaining(`npm run ${name} -- `),
      stderr: "",
    })
  })

  it.each(Object.entries(COMMANDS))("%s rejects an unknown option without a stack trace", (_name, file) => {
    const { status, stderr } = run(file, "--no-such-option")
    expect({ status, stderr }).toEqual({ status: 2, stderr: expect.stringContaining("--help") })
    expect(stderr).not.toMatch(/^ +at /m)
  })
})
