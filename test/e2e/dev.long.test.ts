import { execFileSync, spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { delimiter, join } from "node:path"
import { findServerBinary } from "@lockstep/nats"
import axe from "axe-core"
import { chromium } from "playwright-core"
import { beforeAll, expect, it, vi } from "vitest"
import { root } from "../source.ts"
import { pack } from "./installation.ts"

// Follows docs/guides/dev.md as a new user would: in an empty folder, with only the package installed.
const folder = mkdtempSync(join(tmpdir(), "lockstep-dev-"))
const guide = readFileSync(join(root, "docs/guides/dev.md"), "utf8")
const env = { ...process.env, NATS_SERVER: findServerBinary() }
const output = { stdout: "", stderr: "" }
const PATIENTLY = { timeout: 60_000 }
const BROWSER = (process.env["PATH"] ?? "")
  .split(delimiter)
  .flatMap((path) => ["chromium", "chromium-browser", "google-chrome"].map((name) => join(path, name)))
  .find((file) => existsSync(file))

function block(language: string): string {
  return new RegExp(`^\`\`\`${language}\n(.*?)^\`\`\`$`, "ms").exec(guide)?.[1] ?? ""
}

function run(cwd: string, program: string, ...args: ReadonlyArray<string>): string {
  return execFileSync(program, args, { cwd, env, encoding: "utf8", timeout: 120_000 })
}

/** Runs the program after the setup code that `dev` printed. */
function call(program: string): string {
  writeFileSync(join(folder, "caller.mjs"), `${output.stdout.split("\n\n")[1]}\n${program}`)
  return run(folder, process.execPath, "caller.mjs")
}

beforeAll(async () => {
  await pack(folder)
  run(folder, "npm", "init", "-y")
  run(
    folder,
    "npm",
    "install",
    "--prefer-offline",
    "--no-audit",
    `./${globSync("*.tgz", { cwd: folder })[0]}`,
  )
  writeFileSync(join(folder, "actors.ts"), block("ts"))
  const dev = spawn("npx", ["--no", "lockstep", "dev", "actors.ts"], { cwd: folder, env, detached: true })
  const closed = once(dev, "close")
  for (const name of ["stdout", "stderr"] as const) dev[name].on("data", (text) => (output[name] += text))
  return async () => {
    if (dev.pid !== undefined && dev.exitCode === null) process.kill(-dev.pid, "SIGINT") // as Ctrl-C does
    await closed
    rmSync(folder, { recursive: true, force: true })
  }
}, 480_000)

function said(text: string): Promise<void> {
  return vi.waitFor(() => expect(output.stderr).toContain(text), PATIENTLY)
}

it("serves the guide's first call", async () => {
  await said("Ready")
  expect(call(block("js"))).toBe("1\n")
})

it("shows the group in a browser, including a dissent with both results", async ({ skip }) => {
  if (BROWSER === undefined) return skip("there is no Chromium on PATH")
  await said("Ready")
  await using browser = await chromium.launch({
    executablePath: BROWSER,
    args: ["--disable-gpu", "--disable-quic"],
  })
  const page = await browser.newPage()
  const errors: Array<string> = []
  page
    .on("pageerror", ({ message }) => errors.push(message))
    .on("console", (line) => errors.push(line.text()))
  await page.goto(/http:\S+/.exec(output.stdout)?.[0] ?? "")
  const health = () => page.getByRole("status").textContent()
  const rows = (name: string) => page.getByRole("table", { name }).locator("tbody tr").allInnerTexts()
  await expect.poll(health, PATIENTLY).toBe("healthy")
  expect(await rows("Replicas")).toEqual(
    [0, 1, 2].map((i) => expect.stringContaining(`r${i}\t0\tvoter\tready`)),
  )
  await page.getByRole("region", { name: "Dissents" }).focus()

  const wrong = block("ts").replace("return", 'return isWrong ? "<img src=x onerror=alert(1)>" :')
  writeFileSync(join(folder, "actors.ts"), `const isWrong = process.env.LOCKSTEP_REPLICA === "r2"\n${wrong}`)
  await said("Reloaded")
  await expect.poll(health, PATIENTLY).toBe("healthy")
  expect(call(block("js").replace("first", "<b>ada</b>"))).toBe("1\n")
  await expect
    .poll(() => rows("Dissents"), PATIENTLY)
    .toEqual([
      expect.stringMatching(/Counter\("<b>ada<\/b>"\)\.add\s+r0, r1\s+majority\s+1/),
      expect.stringMatching(/r2\s+dissent\s+'<img src=x onerror=alert\(1\)>'/),
    ])
  expect(await health()).toBe("diverged")
  expect(await page.locator("section:focus h2").textContent()).toBe("Dissents")
  expect(errors).toEqual([])

  await page.evaluate(axe.source)
  for (const [colorScheme, width] of [
    ["light", 1280],
    ["dark", 360],
  ] as const) {
    await page.emulateMedia({ colorScheme })
    await page.setViewportSize({ width, height: 800 })
    expect(await page.evaluate("axe.run().then(({ violations }) => violations)")).toEqual([])
    expect(await page.evaluate("document.documentElement.scrollWidth")).toBeLessThanOrEqual(width)
  }
  await page.context().setOffline(true)
  await expect.poll(health, PATIENTLY).toContain("not updated since")
})
