import { type Server, startServer } from "@lockstep/nats"
import {
  Command,
  connect,
  type Host,
  host,
  NoQuorum,
  OutcomeUnknown,
  primaryBackup,
  Replicated,
} from "lockstep"
import { createGroup } from "lockstep/admin"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { Counter } from "../actors.ts"
import { caughtUp } from "../../../../test/groups/hosts.ts"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

@Replicated({ name: "test/Till", version: 1, mode: primaryBackup({ replication: "asynchronous" }) })
class Till {
  value = 0

  @Command()
  add(amount: number): number {
    this.value += amount
    return this.value
  }
}

const REPLICAS = ["r0", "r1", "r2"]
let server: Server
let hosts: ReadonlyArray<Host> = []
beforeEach(async () => {
  server = await startServer()
  const log = { copies: 1, maxBytes: 2 ** 28, maxEntryBytes: 2 ** 20 } as const
  await createGroup({ servers: server.url, replicas: REPLICAS, log, environment: "development" })
})
afterEach(async () => {
  await Promise.all(hosts.map((running) => running.drain()))
  await server.stop()
})

async function start(actor: typeof Counter | typeof Till): Promise<void> {
  hosts = await Promise.all(
    REPLICAS.map((replica) => host({ servers: server.url, actors: [actor], replica })),
  )
  await caughtUp(hosts)
}

describe.each([
  ["replicas vote", Counter],
  ["there is a primary", Till],
])("a command that was never sent, when %s,", (_, actor) => {
  it("is executed once, however often its error is retried", async () => {
    await using client = await connect({ servers: server.url, limits: { deadlineMs: 3000 } })
    const counter = client.actor(actor, "c")
    const error = await rejection(counter.add(1)) // no replica is up yet
    if (!(error instanceof NoQuorum)) throw error
    expect(error.tookEffect).toBe("no")
    await start(actor)
    expect(await client.retry(error)).toBe(1)
    expect(await client.retry(error)).toBe(1) // like a caller that lost the first result
    expect(await counter.add(0)).toBe(1)
  })
})

describe("a command that was sent while the log was unavailable", () => {
  it("is executed once, however often its error is retried", async () => {
    await start(Counter)
    await using client = await connect({ servers: server.url, limits: { deadlineMs: 1000 } })
    const counter = client.actor(Counter, "c")
    await counter.add(0)
    await server.kill()
    const error = await rejection(counter.add(1))
    if (!(error instanceof OutcomeUnknown)) throw error
    await server.restart()
    expect(await client.retry(error)).toBe(1)
    expect(await client.retry(error)).toBe(1)
    expect(await counter.add(0)).toBe(1)
  })
})
