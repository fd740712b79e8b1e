import { execFile, execFileSync } from "node:child_process"
import { createHash } from "node:crypto"
import { once } from "node:events"
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs"
import { createServer, type RequestListener } from "node:http"
import type { AddressInfo } from "node:net"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, it, vi } from "vitest"
import { obtainServerBinary, userCacheDir } from "../../src/dev-server/server-binary.mjs"

const MODULE = new URL("../../src/dev-server/server-binary.mjs", import.meta.url).href
const folder = mkdtempSync(join(tmpdir(), "lockstep-binary-"))
const platform = `${process.platform}-${process.arch === "x64" ? "amd64" : process.arch}`
const name = `nats-server-v2.15.4-${platform}`

// The release archive for the mock mirror. Its nats-server only prints a version.
const program = "#!/bin/sh\necho nats-server: v2.15.4\n"
mkdirSync(join(folder, name))
writeFileSync(join(folder, name, "nats-server"), program, { mode: 0o755 })
execFileSync("tar", ["-czf", "archive.tar.gz", name], { cwd: folder })
const archive = readFileSync(join(folder, "archive.tar.gz"))
const sha256 = createHash("sha256").update(archive).digest("hex")

// A PATH that has tar, but neither apt-get nor go.
const tools = join(folder, "tools")
mkdirSync(tools)
symlinkSync(
  execFileSync("/bin/sh", ["-c", "command -v tar"], { encoding: "utf8" }).trim(),
  join(tools, "tar"),
)

let requests: Array<string> = []
let sums = ""
let respond: RequestListener
const mirror = createServer((request, response) => {
  requests.push(request.url ?? "")
  if (request.url?.endsWith("/SHA256SUMS")) response.end(sums)
  else respond(request, response)
})
let url = ""
let cache = ""
const stderr = vi.spyOn(process.stderr, "write")

beforeAll(async () => {
  mirror.listen(0, "127.0.0.1")
  await once(mirror, "listening")
  url = `http://127.0.0.1:${(mirror.address() as AddressInfo).port}` // a TCP listener
})
afterAll(() => {
  mirror.close()
  rmSync(folder, { recursive: true, force: true })
})
beforeEach(() => {
  requests = []
  sums = `${"0".repeat(64)}  ${name}.tar.gz.sbom\n${sha256}  ${name}.tar.gz\n`
  respond = (_, response) => response.end(archive)
  cache = mkdtempSync(join(folder, "cache-"))
  vi.stubEnv("PATH", tools)
  vi.stubEnv("NATS_SERVER", "")
  vi.stubEnv("LOCKSTEP_NATS_RELEASES", url)
  stderr.mockReset().mockReturnValue(true)
})
afterEach(() => void vi.unstubAllEnvs())

const file = (): string => join(cache, "nats-server/nats-server")
const failureDetail = async (): Promise<string> => {
  const obtained = await obtainServerBinary({ cache })
  return obtained._tag === "Missing" ? obtained.detail : "found"
}

describe("when nats-server is not installed", () => {
  it("concurrent calls download it from the release mirror once, and later calls use the cache", async () => {
    const all = await Promise.all([1, 2, 3].map(() => obtainServerBinary({ cache })))
    expect(all).toEqual(all.map(() => ({ _tag: "Found", file: file() })))
    expect(await obtainServerBinary({ cache })).toEqual({ _tag: "Found", file: file() })
    expect(requests).toEqual(["/v2.15.4/SHA256SUMS", `/v2.15.4/${name}.tar.gz`])
    expect(readFileSync(file(), "utf8")).toBe(program)
    expect(readdirSync(join(cache, "nats-server"))).toEqual(["nats-server"])
    expect(stderr.mock.calls.join("")).toMatch(
      /trying official release.*\n.*2\.15\.4 from official release in/,
    )
  })

  it("the download follows redirects", async () => {
    respond = (request, response) =>
      request.url === "/elsewhere"
        ? response.end(archive)
        : response.writeHead(302, { location: "/elsewhere" }).end()
    expect(await obtainServerBinary({ cache })).toEqual({ _tag: "Found", file: file() })
  })

  it("two concurrent processes install it atomically", async () => {
    const code = `import { obtainServerBinary } from ${JSON.stringify(MODULE)}
      console.log((await obtainServerBinary(${JSON.stringify({ cache })})).file)`
    const start = () => promisify(execFile)(process.execPath, ["--input-type=module", "-e", code])
    const both = await Promise.all([start(), start()])
    expect(both.map(({ stdout }) => stdout)).toEqual([`${file()}\n`, `${file()}\n`])
    expect(readdirSync(join(cache, "nats-server"))).toEqual(["nats-server"])
  })

  it("an archive with the wrong checksum is rejected", async () => {
    sums = sums.replace(sha256, "1".repeat(64))
    const obtained = await obtainServerBinary({ cache })
    expect(obtained).toMatchObject({
      _tag: "Missing",
      detail: expect.stringMatching(`checksum mismatch .*: expected SHA-256 \\w{64}, got ${sha256}`),
    })
    expect(readdirSync(join(cache, "nats-server"))).toEqual([])
  })

  it("an archive that the release does not list is not downloaded", async () => {
    sums = `${sha256}  another.tar.gz\n`
    expect(await failureDetail()).toContain(`SHA256SUMS does not list ${name}.tar.gz`)
    expect(requests).toEqual(["/v2.15.4/SHA256SUMS"])
  })

  it("a truncated archive is rejected, with or without Content-Length", async () => {
    const half = archive.subarray(0, archive.length / 2)
    respond = (_, response) => response.end(half)
    expect(await failureDetail()).toMatch(/checksum mismatch/)
    respond = (_, response) => {
      response.writeHead(200, { "content-length": archive.length })
      response.write(half, () => response.destroy())
    }
    expect(await failureDetail()).toMatch(/official release: http.*terminated/)
    expect(readdirSync(join(cache, "nats-server"))).toEqual([])
  })

  it("the error lists the sources tried and the remedies if every source fails", async () => {
    respond = (_, response) => response.writeHead(404).end()
    expect(await failureDetail()).toMatch(/official release: http.*: HTTP status 404/)
    vi.stubEnv("LOCKSTEP_NATS_RELEASES", "off")
    expect(await failureDetail()).toBe(`Could not find or install nats-server 2.15.4 or newer. Tried:
  - PATH: nats-server was not found
  - Debian package: apt-get is not on PATH
  - official release: disabled by LOCKSTEP_NATS_RELEASES=off
  - go install: go is not on PATH
Do one of the following, then try again:
  - put nats-server 2.15.4 or newer on PATH (brew install nats-server, or download a release of nats-io/nats-server)
  - set NATS_SERVER=/path/to/nats-server to use a binary that is not on PATH
  - if Debian has that version, install apt, dpkg and debian-archive-keyring (set DEBIAN_MIRROR to use another mirror)
  - allow access to the GitHub releases of nats-io/nats-server, or set LOCKSTEP_NATS_RELEASES to a mirror
  - put Go 1.27 or newer on PATH, with access to a Go module proxy`)
  })

  it("the error suggests LOCKSTEP_CACHE_DIR if the cache is not writable", async () => {
    writeFileSync(join(cache, "nats-server"), "a file")
    expect(await failureDetail()).toMatch(
      /not writable: EEXIST.*\nSet LOCKSTEP_CACHE_DIR to a writable directory/,
    )
  })
})

describe("when nats-server is installed", () => {
  it("NATS_SERVER is used if set, with no fallback if it is invalid", async () => {
    const own = join(folder, name, "nats-server")
    vi.stubEnv("NATS_SERVER", own)
    expect(await obtainServerBinary({ cache })).toEqual({ _tag: "Found", file: own })
    vi.stubEnv("NATS_SERVER", "/bin/sh")
    expect(await failureDetail()).toMatch(
      /^NATS_SERVER is set to \/bin\/sh, but it cannot be run or is not nats-server/,
    )
    expect(requests).toEqual([])
  })

  it("an outdated cached binary is replaced by a newer one from PATH", async () => {
    const old = program.replace("2.15.4", "2.15.1")
    mkdirSync(join(cache, "nats-server"))
    writeFileSync(file(), old, { mode: 0o755 })
    vi.stubEnv("PATH", join(folder, name))
    expect(await obtainServerBinary({ cache })).toEqual({ _tag: "Found", file: file() })
    expect(readFileSync(file(), "utf8")).toBe(program)
    expect(requests).toEqual([])
  })
})

describe("the user's cache", () => {
  it("is the platform's cache directory, unless LOCKSTEP_CACHE_DIR is set", () => {
    vi.stubEnv("HOME", "/somebody")
    vi.stubEnv("LOCKSTEP_CACHE_DIR", "")
    vi.stubEnv("XDG_CACHE_HOME", "")
    const platformOf = vi.spyOn(process, "platform", "get")
    platformOf.mockReturnValue("darwin")
    expect(userCacheDir()).toBe("/somebody/Library/Caches/lockstep")
    platformOf.mockReturnValue("linux")
    expect(userCacheDir()).toBe("/somebody/.cache/lockstep")
    vi.stubEnv("XDG_CACHE_HOME", "/caches")
    expect(userCacheDir()).toBe("/caches/lockstep")
    vi.stubEnv("LOCKSTEP_CACHE_DIR", "/own")
    expect(userCacheDir()).toBe("/own")
    platformOf.mockRestore()
  })
})
