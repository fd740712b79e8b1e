import { spawn } from "node:child_process"
import { once } from "node:events"
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { join } from "node:path"
import { expect, it, onTestFinished, vi } from "vitest"
import { root } from "../source.ts"
import { run } from "./sample.ts"

const sample = join(root, "samples/07-shop")

it("07-shop runs on one `lockstep dev`, and prints what its README shows", async () => {
  // A copy, because `dev` keeps its state beside the project.
  mkdirSync(join(root, ".cache"), { recursive: true })
  const folder = mkdtempSync(join(root, ".cache", "shop-"))
  cpSync(join(sample, "src"), folder, { recursive: true })
  const dev = spawn(process.execPath, [join(root, "dist/cli.js"), "dev", "actors.ts"], { cwd: folder })
  const closed = once(dev, "close")
  onTestFinished(async () => {
    dev.kill("SIGINT")
    await closed
    rmSync(folder, { recursive: true })
  })
  let output = ""
  for (const stream of [dev.stdout, dev.stderr]) stream.on("data", (text) => (output += text))
  await vi.waitFor(() => expect(output).toContain("Ready"), { timeout: 90_000, interval: 100 })

  const { code, out, errors } = await run("07-shop", /nats:\/\/[\d.:]+/.exec(output)?.[0] ?? "")
  expect({ code, errors }).toEqual({ code: 0, errors: "" })
  const shown = /```text\n(.*?)```/s.exec(readFileSync(join(sample, "README.md"), "utf8"))?.[1]
  expect(out.trim()).toBe(shown?.trim())
  expect(output).not.toMatch(/dead letter|threw/i)
})
