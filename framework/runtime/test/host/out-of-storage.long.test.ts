import { mkdtempSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { connect, host, type HostEvent, Overloaded } from "lockstep"
import { startServer } from "lockstep/develop"
import { expect, it, vi } from "vitest"
import { Book } from "../actors.ts"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000 })

it("servers that are out of storage are reported at once to callers and operators", async () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-no-room-"))
  const configFile = join(folder, "nats.conf")
  writeFileSync(configFile, "jetstream { store_dir: $NATS_STORE, max_file: 200KB }")
  await using server = await startServer({ configFile })
  const events: Array<HostEvent> = []
  const create = { replicas: ["r0", "r1", "r2"], log: { maxBytes: -1 }, checkpointEveryBatches: 3 }
  const start = (replica: string) =>
    host({
      servers: server.url,
      actors: [Book],
      replica,
      create,
      onEvent: (event) => void events.push(event),
      dataDir: join(folder, replica),
    })
  const hosts = await Promise.all(create.replicas.map(start))
  await using client = await connect({ servers: server.url })
  const fill = async () => {
    for (;;) await client.actor(Book, "b").write("x".repeat(20_000))
  }
  const startedAtMs = performance.now()
  const error = await rejection(fill())
  expect(error).toBeInstanceOf(Overloaded)
  expect(error).toMatchObject({ tookEffect: "no", message: expect.stringContaining("(10023)") })
  expect(performance.now() - startedAtMs).toBeLessThan(5000)
  // Make a replica append too: it attests a checkpoint or its build.
  await hosts[0]?.drain()
  await using _ = await start("r0")
  const refusal = { event: "log-refuses", partition: 0, detail: expect.stringContaining("(10023)") }
  await expect.poll(() => events, { timeout: 10_000 }).toContainEqual(refusal)
  await Promise.all(hosts.map((running) => running.drain()))
  rmSync(folder, { recursive: true, force: true })
})
