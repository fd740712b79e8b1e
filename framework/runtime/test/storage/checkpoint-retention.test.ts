import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { Command, connect, host, type HostEvent, Replicated, stateMachine } from "lockstep"
import { startServer } from "lockstep/develop"
import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { CheckpointStore } from "../../src/storage/store.ts"

let folder = ""
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "lockstep-kept-"))
})
afterEach(() => rmSync(folder, { recursive: true, force: true }))

@Replicated({ name: "test/Alone", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })
class Alone {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

describe("a checkpoint on a replica's disk survives", () => {
  it("a temporary read failure, such as a locked file", () => {
    const place = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
    const restore = () =>
      new CheckpointPersister(
        folder,
        { ...place, storage: "copies" },
        () => undefined,
        () => undefined,
      ).restore(({ header }) => Buffer.from(header).toString())
    const store = new CheckpointStore(folder, place)
    const state = "" as Parameters<typeof store.write>[0]["state"] // no rows, so no digest
    store.write({ seq: 7, header: Buffer.from("header"), state, rows: new Map(), buckets: new Map() })
    store.close()
    const other = new DatabaseSync(join(folder, "g-0-r0.sqlite"))
    other.exec("PRAGMA locking_mode = EXCLUSIVE; BEGIN IMMEDIATE; DELETE FROM staged; COMMIT")
    expect(restore).toThrow(/locked/)
    other.close()
    expect(restore()).toBe("header")
  })

  it(
    "a start against other servers, on which the replica waits for an operator's consent",
    { timeout: 60_000 },
    async () => {
      await using ours = await startServer()
      await using others = await startServer()
      await using strangers = await startServer()
      const events: Array<HostEvent> = []
      const start = (servers: string, forgetLogs: ReadonlyArray<string> = []) =>
        host({
          forgetLogs,
          servers,
          actors: [Alone],
          replica: "r0",
          dataDir: folder,
          create: { replicas: ["r0"], checkpointEveryBatches: 5 },
          truncateMarginEntries: 1,
          onEvent: (event) => events.push(event),
        })
      const before = await start(ours.url)
      await using client = await connect({ servers: ours.url, limits: { deadlineMs: 10_000 } })
      const counter = client.actor(Alone, "a")
      for (let i = 1; i <= 30; i++) expect(await counter.add()).toBe(i)
      // From here on, the log alone cannot rebuild the state.
      await vi.waitFor(() => expect(before.status[0]?.durable).toBeGreaterThan(20), { timeout: 60_000 })
      await before.drain()
      const kept = before.group.logIds[0] ?? ""
      const mistaken = await start(others.url)
      await vi.waitFor(() => expect(events.at(-1)).toMatchObject({ event: "waits", partition: 0 }), 10_000)
      expect(mistaken.status[0]).toMatchObject({ lostLog: kept, caughtUp: false })
      expect(mistaken.status[0]?.waits).toMatch(
        new RegExp(`holds a checkpoint at entry \\d+.*LOCKSTEP_FORGET_LOGS=${kept}`),
      )
      await mistaken.drain()
      for (const { url } of [others, others, strangers]) {
        const running = await start(url, [kept])
        await vi.waitFor(() => expect(running.caughtUp).toBe(true), 10_000)
        await running.drain()
      }
      const file = expect.stringContaining(join(folder, "main-0-r0.sqlite.of-")) as string
      expect(events.filter(({ event }) => event === "put-aside")).toContainEqual({
        event: "put-aside",
        partition: 0,
        file,
      })
      await using _ = await start(ours.url)
      expect(await counter.add()).toBe(31)
    },
  )
})
