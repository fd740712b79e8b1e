import { once } from "node:events"
import { Agent, createServer, get } from "node:http"
import type { AddressInfo } from "node:net"
import { openConnection, readStreamState } from "@lockstep/nats"
import { Command, connect, Query, Replicated, stateMachine } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, onTestFinished, vi } from "vitest"

@Replicated({ name: "Price", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Price {
  cents = 0

  @Command()
  raise(): number {
    return ++this.cents
  }

  @Query()
  read(): number {
    return this.cents
  }
}

it("batches the calls of a web server's requests", async () => {
  await using group = await develop([Price])
  await using client = await connect({ servers: group.servers })
  const price = client.actor(Price, "tea")
  await using server = createServer((_, response) => void price.raise().then(() => response.end()))
  await once(server.listen(0, "127.0.0.1"), "listening")
  const target = {
    host: "127.0.0.1",
    port: (server.address() as AddressInfo).port,
    agent: new Agent({ keepAlive: true }),
  }
  const ask = () => new Promise((done) => get(target, (reply) => reply.resume().on("end", done)))
  for (let round = 0; round < 10; round++) await Promise.all(Array.from({ length: 48 }, ask))
  expect(client.counts.commands).toBe(480)
  expect(client.counts.batches).toBeLessThan(480 / 3)
})

it("sends a call while a test's timers are fake", async () => {
  await using group = await develop([Price])
  await using client = await connect({ servers: group.servers })
  await client.actor(Price, "tea").raise()
  onTestFinished(() => void vi.useRealTimers())
  vi.useFakeTimers({ toFake: ["setImmediate"] })
  expect(await client.actor(Price, "tea").raise()).toBe(2)
  vi.useRealTimers()
})

it("serves eventual reads outside the log, and they see the writes of their session", async () => {
  await using group = await develop([Price])
  await using writer = await connect({ servers: group.servers })
  await using connection = await openConnection({ servers: group.servers, name: "test" })
  await writer.actor(Price, "tea").raise()
  expect(writer.session).not.toBe("")
  await using reader = await connect({ servers: group.servers, session: writer.session })
  const state = () => readStreamState(connection, "LOG_main_0")
  const before = await state()
  for (let i = 0; i < 100; i++) expect(await reader.actor(Price, "tea", { reads: "eventual" }).read()).toBe(1)
  expect((await state()).lastSeq - before.lastSeq).toBeLessThan(10)
})

it("tells a log that is storing entries from an idle one", async () => {
  await using group = await develop([Price])
  await using client = await connect({ servers: group.servers })
  await using connection = await openConnection({ servers: group.servers, name: "test" })
  const isBusy = async () => (await readStreamState(connection, "LOG_main_0")).isBusy
  await expect.poll(() => client.actor(Price, "tea").raise().then(isBusy), { timeout: 30_000 }).toBe(true)
  await expect.poll(isBusy, { timeout: 30_000 }).toBe(false)
})
