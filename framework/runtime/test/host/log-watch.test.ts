import { closeSync, globSync, mkdtempSync, openSync, readSync, rmSync, writeSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { openConnection } from "@lockstep/nats"
import { createGroup } from "lockstep/admin"
import { startServer } from "lockstep/develop"
import { describe, expect, it } from "vitest"
import type { HostEvent } from "../../src/reports/host-event.ts"
import { LogStatusPoller, logStatusOf } from "../../src/host/log-watch.ts"

const log = { copies: 1, maxBytes: 1024 ** 2, maxEntryBytes: 64 * 1024 } as const

describe("LogWatch", () => {
  it("reports a log that is filling up, and a copy that has lost entries", { timeout: 30_000 }, async () => {
    const storeDir = mkdtempSync(join(tmpdir(), "lockstep-watch-"))
    await using server = await startServer({ storeDir })
    const options = { servers: server.url, replicas: ["r0"], environment: "development", log } as const
    const group = await createGroup(options)
    await using connection = await openConnection({ servers: server.url, name: "watch" })
    const entry = Buffer.alloc(8000, "x")
    for (let i = 0; i < 120; i++) await connection.nats.request("cmd.main.0.client.c", entry)
    await server.kill("SIGTERM")
    const [block = ""] = globSync(join(storeDir, "**/LOG_main_0/msgs/1.blk"))
    flip(block, 900_000)
    for (const index of globSync(join(storeDir, "**/LOG_main_0/msgs/index.db"))) rmSync(index)
    await server.restart()
    const events: Array<HostEvent> = []
    const watch = new LogStatusPoller(
      connection,
      () => group,
      (event) => events.push(event),
    )
    await expect.poll(() => events.length, { timeout: 20_000 }).toBe(2)
    watch.close()
    const partition = 0
    expect(events).toMatchObject([
      { event: "log-filling", partition, bytesMax: log.maxBytes },
      { event: "log-damaged", partition, isLeader: true, server: expect.any(String) as string },
    ])
    expect(watch.logs).toMatchObject([{ isFull: false, damaged: [{ isLeader: true }] }])
    rmSync(storeDir, { recursive: true })
  })

  it("takes the size from the leader's copy, and lists every copy with missing entries", () => {
    const whole = { bytes: 96, bytesMax: 100, missing: 0 }
    const copies = [
      { ...whole, server: "n0", isLeader: false, missing: 3, bytes: 10 },
      { ...whole, server: "n1", isLeader: true },
    ]
    const damaged = [{ server: "n0", missing: 3, isLeader: false }]
    expect(logStatusOf(copies)).toMatchObject({ bytes: 96, bytesMax: 100, isFull: true, damaged })
    expect(logStatusOf([])).toBeUndefined()
  })
})

function flip(file: string, at: number): void {
  const descriptor = openSync(file, "r+")
  const byte = Buffer.alloc(1)
  readSync(descriptor, byte, 0, 1, at)
  byte[0] = (byte[0] ?? 0) ^ 8
  writeSync(descriptor, byte, 0, 1, at)
  closeSync(descriptor)
}
