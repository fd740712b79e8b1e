import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { openConnection } from "@lockstep/nats"
import { changeOutbox, linkGroups, readOutboxes } from "@lockstep/operator"
import { stateMachine } from "@lockstep/replication"
import { afterAll, beforeAll, expect, it } from "vitest"
import { type Client, connect, host } from "../../src/index.ts"
import { develop, type Development } from "../../../lockstep/src/develop/development.ts"
import { rejection } from "../rejection.ts"

const DAY_MS = 86_400_000
const byzantine = stateMachine({ faults: 1, faultModel: "byzantine" })
const crash = stateMachine({ faults: 1, faultModel: "crash" })

@Replicated({ name: "Till", version: 1, mode: crash, group: "bank", messaging: true })
class Till {
  amounts: Array<number> = []

  @Command()
  add(amount: number): void {
    this.amounts.push(amount)
  }

  @Query()
  read(): Array<number> {
    return this.amounts
  }
}

@Replicated({ name: "Order", version: 1, mode: byzantine, group: "shop", messaging: true })
class Order {
  @Command()
  pay(amount: number, after: number, context: ActorContext): void {
    context.send(Till, context.key, after === 0 ? {} : { after }).add(amount)
  }
}

@Replicated({ name: "Island", version: 1, mode: crash, group: "island" })
class Island {
  @Query()
  read(): number {
    return 0
  }
}

let dev: Development
let client: Client
beforeAll(async () => {
  dev = await develop([Order, Till, Island], { partitions: 2 })
  client = await connect({ servers: dev.servers })
}, 60_000)
afterAll(async () => {
  await client.close()
  await dev.close()
})

it("`develop()` links its groups, and `advance()` fires a timer across them without a further call", async () => {
  await client.actor(Order, "a").pay(1, DAY_MS)
  await client.actor(Order, "a").pay(2, 0)
  await dev.settled()
  expect(await client.actor(Till, "a").read()).toEqual([2])
  dev.advance(DAY_MS)
  await dev.settled()
  expect(await client.actor(Till, "a").read()).toEqual([2, 1])
  expect(client.counts.dissents.size).toBe(0)
})

it("a link records the other group's quorum and classes, and linking again writes nothing", async () => {
  await linkGroups({ servers: dev.servers, groups: ["shop", "bank"] })
  await using connection = await openConnection({ servers: dev.servers, name: "test" })
  const links = [{ group: "shop", partitions: 2, quorum: 2, classes: ["Order"] }]
  expect(await readOutboxes(connection, { group: "bank" })).toMatchObject([
    { settings: { revision: 1, links } },
    { settings: { revision: 1, links } },
  ])
})

it("concurrent changes all take effect, and `settled()` names the messages that a pause holds up", async () => {
  await using connection = await openConnection({ servers: dev.servers, name: "test" })
  const pause = (isPaused: boolean) =>
    changeOutbox(connection, { group: "bank", change: { _tag: "Pause", isPaused } })
  await Promise.all([pause(true), pause(true)])
  const [first] = await readOutboxes(connection, { group: "bank", partition: 0 })
  expect(first?.settings.revision).toBeGreaterThanOrEqual(3)
  await client.actor(Order, "b").pay(3, 0)
  await expect(dev.settled({ timeoutMs: 100 })).rejects.toThrow(/on their way from shop\/\d to bank\/\d/)
  expect(await pause(false)).toEqual([0, 1])
  await dev.settled()
  expect(await client.actor(Till, "b").read()).toEqual([3])
})

it("a group without messaging cannot be linked, and neither can a single group", async () => {
  const link = (...groups: Array<string>) => rejection(linkGroups({ servers: dev.servers, groups }))
  expect(await link("shop", "island")).toMatchObject({
    name: "MessagingRefused",
    message: expect.stringContaining("group island host no class with `messaging: true`"),
  })
  expect((await link("shop", "shop")).message).toContain("at least two different groups")
  expect((await link("shop", "bnak")).name).toBe("UnknownGroup")
})

it("`host()` refuses a messaging class on a log whose entries are too small", async () => {
  @Replicated({ name: "Tight", version: 1, mode: crash, group: "tight", messaging: true })
  class Tight extends Island {}
  const create = { replicas: ["r0", "r1"], log: { maxEntryBytes: 65_536 } }
  const error = await rejection(host({ servers: dev.servers, actors: [Tight], replica: "r0", create }))
  expect(error.message).toMatch(/allow 65536.*log\.maxEntryBytes to 262144/s)
})

it("linked groups without workflows do not accept their calls, so that they can return to an earlier release", async () => {
  await using connection = await openConnection({ servers: dev.servers, name: "test" })
  const outboxes = await Promise.all(["shop", "bank"].map((group) => readOutboxes(connection, { group })))
  expect(outboxes.flat().map(({ reports }) => reports[0]?.acceptsWorkflows)).toEqual([
    false,
    false,
    false,
    false,
  ])
})
