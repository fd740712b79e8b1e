import { execFile } from "node:child_process"
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { promisify } from "node:util"
import { rolldown } from "rolldown"
import { expect, it } from "vitest"

const ENTRY = new URL("../../src/index.ts", import.meta.url).pathname
const CAN_FETCH =
  existsSync("/usr/share/keyrings/debian-archive-keyring.gpg") && !existsSync("/usr/sbin/nats-server")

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
  !CAN_FETCH, // needs Debian's archive key, and no nats-server package installed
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
    const own = { PATH: "/usr/bin:/bin", HOME: folder, LOCKSTEP_NATS_RELEASES: "off" }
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
