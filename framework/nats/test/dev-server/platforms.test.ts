import { execFile, execFileSync } from "node:child_process"
import { createHash } from "node:crypto"
import { once } from "node:events"
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs"
import { createServer } from "node:http"
import type { AddressInfo } from "node:net"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { promisify } from "node:util"
import { afterAll, afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { findServerBinary, openConnection, startServer } from "@lockstep/nats"
import { obtainServerBinary, userCacheDir } from "../../src/dev-server/server-binary.mjs"

const REAL = findServerBinary()
const STAND_IN = "#!/bin/sh\necho nats-server: v2.15.4\n"
/** Made by Info-ZIP: a licence, and STAND_IN as nats-server.exe, for both Windows platforms. One is deflated. */
const ZIP = readFileSync(join(import.meta.dirname, "windows-release.zip"))
const root = mkdtempSync(join(tmpdir(), "lockstep-platforms-"))
const tar = execFileSync("/bin/sh", ["-c", "command -v tar"], { encoding: "utf8" }).trim()

let folder = ""
beforeEach(() => {
  folder = mkdtempSync(join(root, "case-"))
  vi.stubEnv("NATS_SERVER", "")
  vi.stubEnv("LOCKSTEP_NATS_RELEASES", "off")
})
afterEach(() => {
  vi.unstubAllEnvs()
  vi.restoreAllMocks()
})
afterAll(() => rmSync(root, { recursive: true }))

function writeProgram(path: string, text: string): string {
  const file = join(folder, path)
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, text, { mode: 0o755 })
  return file
}

describe("NATS_SERVER", () => {
  it("may name a binary of any name, which also restarts", async () => {
    symlinkSync(REAL, join(folder, "nats-server.exe"))
    vi.stubEnv("NATS_SERVER", join(folder, "nats-server.exe"))
    await using server = await startServer()
    await server.restart()
    await using connection = await openConnection({ servers: server.url, name: "test" })
    expect(connection.nats.info?.jetstream).toBe(true)
  })

  it("may name a command on PATH", () => {
    const file = writeProgram("nats-server-2.15", STAND_IN)
    vi.stubEnv("PATH", folder)
    vi.stubEnv("NATS_SERVER", "nats-server-2.15")
    expect(findServerBinary()).toBe(file)
  })
})

describe("on Windows", () => {
  it("the user's cache is in LOCALAPPDATA", () => {
    vi.spyOn(process, "platform", "get").mockReturnValue("win32")
    vi.stubEnv("LOCKSTEP_CACHE_DIR", "")
    vi.stubEnv("LOCALAPPDATA", "/local")
    expect(userCacheDir()).toBe("/local/lockstep")
  })

  it("nats-server.exe is found in a project's cache", () => {
    const file = writeProgram(".cache/nats-server/nats-server.exe", STAND_IN)
    vi.spyOn(process, "platform", "get").mockReturnValue("win32")
    vi.spyOn(process, "cwd").mockReturnValue(folder)
    expect(findServerBinary()).toBe(file)
  })

  it("nats-server.exe is found on PATH", async () => {
    writeProgram("bin/nats-server.exe", STAND_IN)
    const module = new URL("../../src/dev-server/server-binary.mjs", import.meta.url).href
    const code = `console.log((await (await import("${module}")).obtainServerBinary({ cache: "." })).file)`
    const args = [
      "--import",
      join(import.meta.dirname, "like-windows.mjs"),
      "--input-type=module",
      "-e",
      code,
    ]
    const env = { PATH: join(folder, "bin"), LOCKSTEP_NATS_RELEASES: "off" }
    const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: folder, env })
    expect(stdout).toBe("nats-server/nats-server.exe\n")
  })
})

it.each([
  ["darwin", "arm64", "darwin-arm64.tar.gz", "nats-server"],
  ["darwin", "x64", "darwin-amd64.tar.gz", "nats-server"],
  ["linux", "arm64", "linux-arm64.tar.gz", "nats-server"],
  ["win32", "x64", "windows-amd64.zip", "nats-server.exe"],
  ["win32", "arm64", "windows-arm64.zip", "nats-server.exe"],
] as const)("%s on %s checks and installs the release %s", async (platform, arch, ending, binary) => {
  const name = `nats-server-v2.15.4-${ending.replace(/\..*/, "")}`
  writeProgram(`${name}/${binary}`, STAND_IN)
  const archive = platform === "win32" ? ZIP : execFileSync(tar, ["-cz", name], { cwd: folder })
  const sha256 = createHash("sha256").update(archive).digest("hex")
  let listed = "0".repeat(64)
  await using mirror = createServer(({ url }, response) => {
    if (url === "/v2.15.4/SHA256SUMS") response.end(`${listed}  nats-server-v2.15.4-${ending}\n`)
    else if (url === `/v2.15.4/nats-server-v2.15.4-${ending}`) response.end(archive)
    else response.writeHead(404).end()
  })
  await once(mirror.listen(0, "127.0.0.1"), "listening")
  vi.stubEnv("LOCKSTEP_NATS_RELEASES", `http://127.0.0.1:${(mirror.address() as AddressInfo).port}`) // TCP
  if (platform !== "win32") symlinkSync(tar, join(folder, "tar"))
  vi.stubEnv("PATH", folder)
  vi.spyOn(process, "platform", "get").mockReturnValue(platform)
  vi.spyOn(process, "arch", "get").mockReturnValue(arch)
  vi.spyOn(process.stderr, "write").mockReturnValue(true)
  const cache = join(folder, "cache")
  expect(await obtainServerBinary({ cache })).toMatchObject({
    detail: expect.stringContaining(`expected SHA-256 ${listed}`),
  })
  listed = sha256
  const file = join(cache, "nats-server", binary)
  expect(await obtainServerBinary({ cache })).toEqual({ _tag: "Found", file })
  expect(readFileSync(file, "utf8")).toContain(STAND_IN)
})
