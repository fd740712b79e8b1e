import { spawn } from "node:child_process"
import { once } from "node:events"
import { mkdtempSync, readdirSync, rmSync } from "node:fs"
import { connect } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { createInterface } from "node:readline"
import { describe, expect, it, onTestFinished, vi } from "vitest"

const HOOKS = new URL("../../../../infra/scripts/ts-hooks.mjs", import.meta.url).href
const PROGRAM = new URL("program.ts", import.meta.url).pathname

/** Spawns program.ts, and returns the process, its output lines and its server's port. */
async function start(...args: ReadonlyArray<string>) {
  const sources = ["--conditions=@lockstep/source", "--import", HOOKS]
  const child = spawn(process.execPath, [...sources, PROGRAM, ...args], {
    stdio: ["ignore", "pipe", "inherit"],
  })
  onTestFinished(() => void child.kill("SIGKILL"))
  const lines: Array<string> = []
  const output = createInterface({ input: child.stdout }).on("line", (line) => lines.push(line))
  await once(output, "line")
  return { child, lines, port: Number(new URL(lines[0] ?? "").port) }
}

async function listens(port: number): Promise<boolean> {
  const socket = connect(port, "127.0.0.1")
  try {
    await once(socket, "connect")
    return true
  } catch {
    return false
  } finally {
    socket.destroy()
  }
}

describe("a program that started a server", { timeout: 30_000 }, () => {
  it.each(["SIGTERM", "SIGINT", "SIGHUP"] as const)("exits on %s and stops the server", async (signal) => {
    const { child, port } = await start()
    expect(await listens(port)).toBe(true)
    child.kill(signal)
    expect(await once(child, "exit")).toEqual([null, signal])
    await expect.poll(() => listens(port)).toBe(false)
  })

  it("stops the server even when killed with SIGKILL", async () => {
    const { child, port } = await start()
    child.kill("SIGKILL")
    await once(child, "exit")
    await expect.poll(() => listens(port), { timeout: 10_000 }).toBe(false)
  })

  it("keeps running when the worker thread that owns the server is terminated; the server and its store are removed", async () => {
    const folder = mkdtempSync(join(tmpdir(), "lockstep-thread-"))
    vi.stubEnv("TMPDIR", folder)
    const { child, lines, port } = await start("in-a-thread")
    vi.unstubAllEnvs()
    expect(readdirSync(folder)).toHaveLength(1)
    child.kill("SIGUSR2")
    await expect.poll(() => lines).toContain("terminated")
    await expect.poll(() => listens(port), { timeout: 10_000 }).toBe(false)
    await expect.poll(() => readdirSync(folder), { timeout: 10_000 }).toEqual([])
    expect(child.exitCode).toBe(null)
    rmSync(folder, { recursive: true })
  })

  it.each(["handles", "handles-early"])(
    "keeps the server running while it handles a signal itself (%s)",
    async (variant) => {
      const { child, lines, port } = await start(variant)
      child.kill("SIGTERM")
      await expect.poll(() => lines).toContain("draining")
      expect(await listens(port)).toBe(true)
      expect(await once(child, "exit")).toEqual([7, null])
      await expect.poll(() => listens(port)).toBe(false)
    },
  )
})
