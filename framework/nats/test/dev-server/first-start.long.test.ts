import { execFile, execFileSync } from "node:child_process"
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { findServerBinary } from "@lockstep/nats"
import { rolldown } from "rolldown"
import { expect, it } from "vitest"

const ENTRY = new URL("../../src/index.ts", import.meta.url).pathname
const CAN_FETCH =
  ["apt-get", "dpkg-deb", "gpg"].every((tool) => existsSync(`/usr/bin/${tool}`)) &&
  !existsSync("/usr/sbin/nats-server")

/**
 * Starts two servers concurrently, and reports the longest event loop stall as a fraction of the total time.
 */
const PROGRAM = `
  import { startServer } from "./lockstep.mjs"
  const startedMs = performance.now()
  let [lastMs, blockedMs] = [startedMs, 0]
  const ticking = setInterval(() => {
    const nowMs = performance.now()
    blockedMs = Math.max(blockedMs, nowMs - lastMs)
    lastMs = nowMs
  }, 10)
  const servers = await Promise.all([startServer(), startServer()])
  clearInterval(ticking)
  console.log(JSON.stringify({ count: servers.length, blocked: blockedMs / (lastMs - startedMs) }))
  await Promise.all(servers.map((server) => server.stop()))
`

it.skipIf(
  !CAN_FETCH, // needs apt, dpkg and gpg, and no nats-server package installed
)("a program outside the repository installs nats-server from Debian once", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-first-"))
  try {
    const bundle = await rolldown({
      input: ENTRY,
      platform: "node",
      resolve: { conditionNames: ["@lockstep/source", "import", "node"] },
    })
    await bundle.write({ file: join(folder, "lockstep.mjs"), codeSplitting: false })
    writeFileSync(join(folder, "main.mjs"), PROGRAM)
    const own = {
      PATH: "/usr/bin:/bin",
      HOME: folder,
      LOCKSTEP_NATS_RELEASES: "off",
      ...publishPackage(folder),
    }
    const env = { ...process.env, ...own, NATS_SERVER: "", LOCKSTEP_CACHE_DIR: "", XDG_CACHE_HOME: "" }
    const start = () => promisify(execFile)(process.execPath, ["main.mjs"], { cwd: folder, env })
    const first = await start()
    expect(first.stderr.match(/from Debian package in/g)).toHaveLength(1)
    const { count, blocked }: { count: number; blocked: number } = JSON.parse(first.stdout)
    expect(count).toBe(2)
    expect(blocked).toBeLessThan(0.5)
    expect(existsSync(join(folder, ".cache/lockstep/nats-server/nats-server"))).toBe(true)
    expect((await start()).stderr).toBe("")
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
})

/**
 * Publishes the tests' server in a signed Debian archive, and returns the variables that select it. The real
 * archive may lack a supported version.
 */
function publishPackage(folder: string): Record<string, string> {
  const script = String.raw`
    mkdir -p package/DEBIAN package/usr/sbin dists/sid/main/binary-$(dpkg --print-architecture) -m 755
    cp "$SERVER" package/usr/sbin/nats-server
    printf 'Package: nats-server\nVersion: 9.0.0-1\nArchitecture: all\nMaintainer: a\nDescription: a\n' >package/DEBIAN/control
    dpkg-deb -Znone -b package server.deb
    sum() { sha256sum "$1" | cut -c1-64; }
    cd dists/sid
    index=$(echo main/binary-*)/Packages
    cp ../../package/DEBIAN/control $index
    printf 'Filename: server.deb\nSize: %s\nSHA256: %s\n' $(wc -c <../../server.deb) $(sum ../../server.deb) >>$index
    trap 'gpgconf --kill gpg-agent' EXIT
    gpg --batch --passphrase '' --quick-generate-key archive ed25519
    printf 'Date: %s\nSHA256:\n %s %s %s\n' "$(date -Ru)" $(sum $index) $(wc -c <$index) $index | gpg --clearsign >InRelease
    gpg --export >../../keyring.gpg
    cp -r ../sid ../forky`
  const env = { ...process.env, GNUPGHOME: folder, SERVER: findServerBinary() }
  execFileSync("sh", ["-ec", script], { cwd: folder, env, stdio: "pipe" })
  return { DEBIAN_MIRROR: `copy:${folder}`, DEBIAN_KEYRING: join(folder, "keyring.gpg") }
}
