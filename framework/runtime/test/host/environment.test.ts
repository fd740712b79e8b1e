import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { listGroups, openConnection } from "@lockstep/nats"
import { host, type HostOptions, UnsafeSetting } from "lockstep"
import { createGroup } from "lockstep/admin"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from "vitest"
import { Counter } from "../actors.ts"

const replicas = ["r0", "r1", "r2"]
const folder = mkdtempSync(join(tmpdir(), "lockstep-environment-"))
let stock: Server
beforeAll(async () => void (stock = await startServer({ config: "server_name: stock", syncInterval: "2m" })))
afterEach(() => void vi.unstubAllEnvs())
afterAll(async () => {
  await stock.stop()
  rmSync(folder, { recursive: true })
})

/** Starts and stops a replica, and returns how it checks determinism, which differs between the environments. */
async function start(group: string, options: Partial<HostOptions> = {}): Promise<string | undefined> {
  const common = { servers: stock.url, group, actors: [Counter], replica: "r0", create: { replicas } }
  await using replica = await host({ ...common, ...options })
  return replica.build.parts.get("determinism")
}

describe("a replica on a server that is not for development", { timeout: 60_000 }, () => {
  it.each([undefined, "development", "test"])("checks the storage if NODE_ENV is %s", async (value) => {
    vi.stubEnv("NODE_ENV", value)
    const dataDir = join(folder, String(value))
    await expect(start("checked", { dataDir })).rejects.toThrow(UnsafeSetting)
    expect(await start("checked", { dataDir, accept: ["single-copy-log", "sync-interval"] })).toBe("guarded")
  })

  it("needs a data directory, and creates no group without one", async () => {
    await expect(start("forgetful", { accept: ["single-copy-log", "sync-interval"] })).rejects.toThrow(
      /needs a data directory in production.*`dataDir` \(LOCKSTEP_DATA_DIR\)/,
    )
    await using connection = await openConnection({ servers: stock.url, name: "operator" })
    expect(await listGroups(connection)).not.toContain("forgetful")
  })

  it("skips the checks if it is declared as development, which does not extend to its peers", async () => {
    expect(await start("own", { environment: "development" })).toBe("checked")
    await expect(start("own", { dataDir: join(folder, "own") })).rejects.toThrow(UnsafeSetting)
  })

  it("skips the checks in a group that was created as development, unless NODE_ENV is production", async () => {
    const log = { copies: 1, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
    await createGroup({ servers: stock.url, group: "trial", replicas, log, environment: "development" })
    expect(await start("trial")).toBe("checked")
    vi.stubEnv("NODE_ENV", "production")
    await expect(start("trial", { dataDir: join(folder, "trial") })).rejects.toThrow(UnsafeSetting)
  })
})

it("a replica on the development server skips the checks, unless NODE_ENV is production", async () => {
  await using server = await startServer()
  expect(await start("main", { servers: server.url })).toBe("checked")
  vi.stubEnv("NODE_ENV", "production")
  await expect(start("main", { servers: server.url })).rejects.toThrow("needs a data directory")
}, 60_000)
