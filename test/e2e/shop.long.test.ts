import { spawn } from "node:child_process"
import { once } from "node:events"
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { basename, dirname, join } from "node:path"
import { afterAll, beforeAll, expect, it, vi } from "vitest"
import { LACKS_TOOLS, runSchemathesis, runTool, THOROUGH_TIMEOUT_MS } from "../clients/tools.ts"
import { buildPackage } from "../package.ts"
import { root } from "../source.ts"
import { run } from "./sample.ts"

await buildPackage()

const sample = join(root, "samples/07-shop")

const stack = new AsyncDisposableStack()
let folder = ""
let output = ""
const gateway = (): string => /gateway +(http:\S+)/.exec(output)?.[1] ?? ""

beforeAll(async () => {
  // A copy, because `dev` keeps its state beside the project.
  mkdirSync(join(root, ".cache"), { recursive: true })
  folder = mkdtempSync(join(root, ".cache", "shop-"))
  cpSync(join(sample, "src"), folder, { recursive: true })
  const dev = spawn(process.execPath, [join(root, "dist/cli.js"), "dev", "actors.ts"], { cwd: folder })
  const closed = once(dev, "close")
  stack.defer(async () => {
    dev.kill("SIGINT")
    await closed
    // The state lies beside the copy. If it stayed, commands below `.cache` would take this for a project of `dev`.
    const state = join(dirname(folder), ".lockstep", `${basename(folder)}+actors`)
    for (const path of [folder, state]) rmSync(path, { recursive: true, force: true })
  })
  for (const stream of [dev.stdout, dev.stderr]) stream.on("data", (text) => (output += text))
  await vi.waitFor(() => expect(output).toContain("Ready"), { timeout: 90_000, interval: 100 })
})

afterAll(() => stack.disposeAsync())

it("07-shop runs on one `lockstep dev`, and prints what its README shows", async () => {
  const { code, out, errors } = await run("07-shop", /nats:\/\/[\d.:]+/.exec(output)?.[0] ?? "")
  expect({ code, errors }).toEqual({ code: 0, errors: "" })
  const shown = /```text\n(.*?)```/s.exec(readFileSync(join(sample, "README.md"), "utf8"))?.[1]
  expect(out.trim()).toBe(shown?.trim())
  expect(output).not.toMatch(/dead letter|threw/i)
})

it.skipIf(
  LACKS_TOOLS, // infra/scripts/get-checkers.mjs installs them
)("a generated Python client buys", async () => {
  const source = ["--url", `${gateway()}/openapi.json`, "--output-path", "shop_client"]
  await runTool(folder, "openapi-python-client", "generate", ...source, "--meta", "none", "--fail-on-warning")
  expect(
    (await runTool(folder, "python", join(import.meta.dirname, "shop-purchase.py"), gateway())).split("\n"),
  ).toEqual([
    "checkout 202 completed 3000 1800",
    "wallet 0",
    "products ['python/teapot']",
    "confirming again 409 NotHeld paid no",
    "",
  ])
})

it.skipIf(
  LACKS_TOOLS, // infra/scripts/get-checkers.mjs installs them
)("Schemathesis finds no failure", { timeout: THOROUGH_TIMEOUT_MS }, async () => {
  const report = await runSchemathesis(folder, gateway())
  expect(report).toMatch(/\d+ generated, \d+ passed/)
  expect(output).not.toMatch(/dead letter|threw/i)
})
