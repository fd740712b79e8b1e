import { mkdirSync, mkdtempSync, readdirSync, readlinkSync, renameSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { Command, connect, type Host, host, primaryBackup, Replicated } from "lockstep"
import { startServer } from "lockstep/develop"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"

vi.setConfig({ testTimeout: 60_000 })

@Replicated({ name: "test/Tally", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Tally {
  count = 0

  @Command()
  add(): number {
    this.count += 1
    return this.count
  }
}

const REPLICAS = ["r0", "r1", "r2"]
let folder: string
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "lockstep-folders-"))
})
afterEach(() => rmSync(folder, { recursive: true }))

function start(servers: string, replica: string): Promise<Host> {
  const dataDir = join(folder, replica)
  return host({ servers, actors: [Tally], replica, dataDir, create: { replicas: REPLICAS } })
}

/** Lists the files in the test folder that this process has open. */
function openFiles(): ReadonlyArray<string> {
  const links = readdirSync("/proc/self/fd").map((descriptor) => {
    try {
      return readlinkSync(`/proc/self/fd/${descriptor}`)
    } catch {
      return "" // closed in the meantime
    }
  })
  return links.filter((file) => file.startsWith(folder))
}

describe("a replica's data folder", () => {
  it("is locked by one process at a time", async () => {
    await using server = await startServer()
    const first = await start(server.url, "r0")
    await expect(start(server.url, "r0")).rejects.toThrow(
      /Another process is already running this replica with the data directory .*r0/,
    )
    await first.drain()
    expect(openFiles()).toEqual([])
    await (await start(server.url, "r0")).drain()
  })

  it("is released after a failed start, so that a later start succeeds", async () => {
    await using server = await startServer()
    await (await start(server.url, "r0")).drain()
    const backup = new DatabaseSync(join(folder, "r0", "main-0-r0.sqlite"))
    backup.exec("PRAGMA locking_mode = EXCLUSIVE; BEGIN IMMEDIATE; DELETE FROM staged; COMMIT")
    for (const _ of [1, 2])
      await expect(start(server.url, "r0")).rejects.toThrow(/Cannot read this replica's checkpoint/)
    backup.close()
    const unreadable = join(folder, "r0", "main-0-r0.1.journal")
    mkdirSync(unreadable)
    for (const _ of [1, 2]) await expect(start(server.url, "r0")).rejects.toThrow(/EISDIR/)
    rmSync(unreadable, { recursive: true })
    const checkpoints = join(folder, "r0", "main-0-r0.sqlite")
    renameSync(checkpoints, `${checkpoints}.away`)
    mkdirSync(checkpoints)
    for (const _ of [1, 2])
      await expect(start(server.url, "r0")).rejects.toThrow("unable to open database file")
    rmSync(checkpoints, { recursive: true })
    renameSync(`${checkpoints}.away`, checkpoints)
    expect(openFiles()).toEqual([])
    await (await start(server.url, "r0")).drain()
  })

  it("keeps acknowledged writes after an accidental start against other servers", async () => {
    await using right = await startServer()
    await using wrong = await startServer()
    const startAll = (servers: string) => Promise.all(REPLICAS.map((replica) => start(servers, replica)))
    const end = (hosts: ReadonlyArray<Host>) => Promise.all(hosts.map((each) => each.drain()))
    const before = await startAll(right.url)
    const inSync = () => before.map(({ status }) => status[0]?.term?.inSync.length ?? 0)
    await vi.waitFor(() => expect(Math.max(...inSync())).toBe(3), { timeout: 60_000 })
    await using client = await connect({ servers: right.url })
    for (let i = 1; i <= 20; i++) expect(await client.actor(Tally, "a").add()).toBe(i)
    await end(before)
    await end(await startAll(wrong.url))
    const after = await startAll(right.url)
    expect(await client.actor(Tally, "a").add()).toBe(21)
    await end(after)
  })
})
