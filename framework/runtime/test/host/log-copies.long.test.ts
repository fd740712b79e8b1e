import { closeSync, globSync, mkdtempSync, openSync, readFileSync, rmSync, writeSync } from "node:fs"
import { tmpdir } from "node:os"
import { dirname, join } from "node:path"
import { openConnection, startCluster, readStreamState } from "@lockstep/nats"
import { createGroup } from "lockstep/admin"
import { expect, it, onTestFinished, vi } from "vitest"
import type { HostEvent } from "../../src/reports/host-event.ts"
import { LogStatusPoller } from "../../src/host/log-watch.ts"

it("LogWatch reports a follower that loses entries after the first poll", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-copies-"))
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }))
  vi.stubEnv("TMPDIR", folder)
  await using cluster = await startCluster()
  vi.unstubAllEnvs()
  const log = { copies: 3, maxBytes: 64 * 1024 ** 2, maxEntryBytes: 256 * 1024 } as const
  const options = { servers: cluster.urls, replicas: ["r0"], environment: "development", log } as const
  const group = await createGroup(options)
  await using connection = await openConnection({ servers: cluster.urls, name: "watch" })
  // Fill several block files, so that the lost entries lie between intact ones.
  const entry = Buffer.alloc(200_000, "x")
  for (let i = 0; i < 60; i++)
    await connection.nats.request("cmd.main.0.client.c", entry, { timeout: 10_000 })
  const events: Array<HostEvent> = []
  const watch = new LogStatusPoller(
    connection,
    () => group,
    (event) => events.push(event),
    { pollMs: 500 },
  )
  onTestFinished(() => watch.close())
  const missing = () => watch.logs[0]?.copies.map((copy) => copy.missing)
  await expect.poll(missing, { timeout: 60_000 }).toEqual([0, 0, 0])

  const [, follower = ""] = (await readStreamState(connection, "LOG_main_0")).hosts
  const server = cluster.servers[Number(follower.slice(1))]
  await server?.kill("SIGTERM")
  const isFollower = (config: string) => readFileSync(config, "utf8").includes(`server_name: ${follower}\n`)
  const config = globSync(join(folder, "*/server.conf")).find(isFollower) ?? ""
  const [block = ""] = globSync(join(dirname(config), "store/**/LOG_main_0/msgs/1.blk"))
  const file = openSync(block, "r+")
  writeSync(file, "?", 900_000)
  closeSync(file)
  rmSync(join(dirname(block), "index.db"), { force: true })
  await server?.restart()

  await expect.poll(() => events, { timeout: 90_000 }).not.toEqual([])
  expect(events).toMatchObject([{ event: "log-damaged", partition: 0, server: follower, isLeader: false }])
})
