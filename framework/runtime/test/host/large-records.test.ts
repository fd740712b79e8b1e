import { Command, connect, host, primaryBackup, Query, Replicated } from "lockstep"
import { develop, startServer } from "lockstep/develop"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, vi } from "vitest"

vi.setConfig({ testTimeout: 60_000 })
const soon = { timeout: 60_000 }

@Replicated({
  name: "test/Notes",
  version: 1,
  mode: primaryBackup({ replication: "synchronous", inSyncMin: 1 }),
})
class Notes {
  texts: Array<string> = []

  @Command()
  write(length: number): number {
    return this.texts.push("x".repeat(length))
  }

  @Query()
  read(): ReadonlyArray<string> {
    return this.texts
  }
}

it("a primary replicates more data than fits in one message", async () => {
  const failed: Array<string> = []
  await using group = await develop([Notes], {
    onEvent: (event) => event.event === "failed" && failed.push(event.error),
  })
  const inSync = () => group.hosts[1]?.status[0]?.term?.inSync.length
  await vi.waitFor(() => expect(inSync()).toBe(3), soon)
  await using client = await connect({ servers: group.servers })
  const calls = Array.from({ length: 1000 }, (_, i) => client.actor(Notes, `${i}`).write(2000))
  expect(new Set(await Promise.all(calls))).toEqual(new Set([1]))
  expect(failed).toEqual([])
})

it("a primary transfers a large actor to a late backup without failing", async () => {
  const root = mkdtempSync(join(tmpdir(), "lockstep-large-"))
  await using server = await startServer()
  const failed: Array<string> = []
  const start = (replica: string) =>
    host({
      servers: server.url,
      actors: [Notes],
      replica,
      dataDir: join(root, replica),
      create: { replicas: ["r0", "r1", "r2"] },
      onEvent: (event) => event.event === "failed" && failed.push(`${replica}: ${event.error}`),
    })
  const [alone, other] = [await start("r0"), "r1"]
  await using client = await connect({ servers: server.url, limits: { deadlineMs: 20_000 } })
  const notes = client.actor(Notes, "a")
  for (let i = 1; i <= 4; i++) expect(await notes.write(300_000)).toBe(i)
  const backup = await start(other)
  await vi.waitFor(() => expect(backup.status[0]?.term?.inSync).toHaveLength(2), soon)
  expect(backup.status[0]?.stateDigest()).toBe(alone.status[0]?.stateDigest())
  expect(failed).toEqual([])
  await alone.drain()
  await backup.drain()
  rmSync(root, { recursive: true, force: true })
})

it("results that exceed the limit of one batch fail with ResultTooLarge instead of timing out", async () => {
  await using group = await develop([Notes], { replicas: 3 })
  await using client = await connect({ servers: group.servers, limits: { deadlineMs: 20_000 } })
  const notes = client.actor(Notes, "a")
  await notes.write(600_000)
  const settled = await Promise.allSettled(Array.from({ length: 60 }, () => notes.read()))
  const errors = settled.flatMap((each) => (each.status === "rejected" ? [String(each.reason)] : []))
  expect(errors.length).toBeLessThan(60)
  for (const error of errors) expect(error).toMatch(/ResultTooLarge/)
})
