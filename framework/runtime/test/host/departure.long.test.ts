import { setTimeout as sleep } from "node:timers/promises"
import { Command, connect, type Host, primaryBackup, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, vi } from "vitest"
import { rejection } from "../rejection.ts"

vi.setConfig({ testTimeout: 60_000 })

/** An actor whose command `go` takes a chosen time. */
@Replicated({ name: "test/Courier", version: 1, mode: primaryBackup({ replication: "asynchronous" }) })
class Courier {
  ways = 0

  @Command()
  async go(ms: number): Promise<number> {
    await sleep(ms)
    return ++this.ways
  }

  @Command()
  count(): number {
    return ++this.ways
  }
}

const isPrimary = ({ status }: Host) => status.some(({ term }) => term?.isPrimary === true)

it("a draining primary finishes running commands before it hands over, and serves other calls meanwhile", async () => {
  await using group = await develop([Courier])
  await using client = await connect({ servers: group.servers })
  expect(await client.actor(Courier, "near").count()).toBe(1)
  const first = group.hosts.find(isPrimary)
  const long = client.actor(Courier, "far").go(4000)
  await sleep(100)
  let isOver = false
  const drained = first?.drain().then(() => (isOver = true))
  const next = client.actor(Courier, "next").go(1)
  for (let i = 0; i < 10; i++) await client.actor(Courier, "near").count()
  expect(isOver).toBe(false)
  expect(await long).toBe(1)
  await drained
  expect(await next).toBe(1)
  expect(group.hosts.find(isPrimary)).not.toBe(first)
  expect(await client.actor(Courier, "far").go(1)).toBe(2)
  expect(await client.actor(Courier, "near").count()).toBe(12)
})

it("a draining primary finishes running commands if no backup can take over", async () => {
  await using group = await develop([Courier])
  await using client = await connect({ servers: group.servers })
  expect(await client.actor(Courier, "near").count()).toBe(1)
  const long = client.actor(Courier, "far").go(1500)
  await sleep(100)
  for (const backup of group.hosts.filter((each) => !isPrimary(each))) await backup.drain()
  await group.hosts.find(isPrimary)?.drain()
  expect(await long).toBe(1)
})

it("a draining primary abandons commands that outlast the drain deadline", async () => {
  await using group = await develop([Courier])
  await using client = await connect({ servers: group.servers })
  expect(await client.actor(Courier, "near").count()).toBe(1)
  const ended = rejection(client.actor(Courier, "far").go(3_600_000))
  await sleep(100)
  await group.hosts.find(isPrimary)?.drain({ deadlineMs: 100 })
  expect(await ended).toMatchObject({ _tag: "OutcomeUnknown" })
})
