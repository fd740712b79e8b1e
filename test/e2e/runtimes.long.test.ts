// The installed package under Bun and Deno, and with Temporal.
import { cpSync } from "node:fs"
import { join } from "node:path"
import { beforeAll, expect, it } from "vitest"
import { run, useInstallation } from "./installation.ts"

const folder = useInstallation([])
const { arch } = process
const BINARIES = [
  `bun@npm:@oven/bun-linux-${arch === "arm64" ? "aarch64" : arch}@1.5.0`,
  `deno@npm:@deno/linux-${arch}-glibc@2.9.6`,
]

beforeAll(() => {
  run(folder, "npm", "install", "--prefer-offline", "--no-audit", "--no-bin-links", ...BINARIES)
  cpSync(join(import.meta.dirname, "runtimes"), folder, { recursive: true })
}, 480_000)

it.each([
  ["Bun", "DO_NOT_TRACK=1 BUN_RUNTIME_TRANSPILER_CACHE_PATH=0 node_modules/bun/bin/bun --no-install"],
  ["Deno", "DENO_NO_UPDATE_CHECK=1 DENO_DIR=cache node_modules/deno/deno run -A --no-lock --cached-only"],
])("%s calls an actor, catches its error and awaits a run", (_, command) => {
  const printed = run(folder, process.execPath, "group.mjs", "env", ...command.split(" "), "caller.mjs")
  expect(JSON.parse(printed)).toEqual([5, 50_000, true, "done"])
})

it("Temporal has the log's time, UTC and en-US in a state machine, and the machine's settings outside", () => {
  const machine = ["TZ=America/New_York", "LC_ALL=de_DE.UTF-8"]
  const printed = run(folder, "env", ...machine, process.execPath, "temporal.mjs")
  const unzoned = `${"3/10/2030, 2:30:00 AM | ".repeat(3)}2:30:00 AM | 3/10/2030 | 3/2030 | 3/10`
  const texts = [unzoned, unzoned, "UTC | 3/10/2030, 2:30:00 AM UTC | 11:30:00 AM | 1,000 hr | 10/03/2030"]
  expect(JSON.parse(printed)).toEqual({ command: texts, workflow: texts, outside: "9.3.2030, 21:30:00" })
})
