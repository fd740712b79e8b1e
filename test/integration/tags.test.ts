import { Readable } from "node:stream"
import { GroupName, Partition, partitionOf } from "@lockstep/core"
import { type Connection, openConnection, streamName } from "@lockstep/nats"
import { changeOutbox, readOutboxes } from "@lockstep/operator"
import {
  type ActorContext,
  type Client,
  Command,
  connect,
  InvalidArgument,
  leaderless,
  multiMaster,
  PNCounter,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
  crdt,
} from "lockstep"
import { createGroup, linkGroups } from "lockstep/admin"
import { develop, type Development } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { updateStream } from "../../framework/nats/src/log/stream-update.ts"

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({
  name: "Till",
  version: 1,
  group: "tills",
  messaging: true,
  mode: primaryBackup({ replication: "synchronous" }),
})
class Till {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

@Replicated({ name: "Order", version: 1, messaging: true, onError: "rollback", mode: voted })
class Order {
  count = 0

  @Command()
  add(context: ActorContext<number>): number {
    context.emit(++this.count)
    return this.count
  }

  @Command()
  tell(key: string, context: ActorContext): void {
    context.send(Order, key, { after: 1 }).add()
    context.send(Till, key).add()
  }

  @Query()
  read(): number {
    return this.count
  }

  @Workflow()
  *charge(context: WorkflowContext): Steps<number> {
    return yield* context.actor(Till, context.key).add()
  }
}

class Merging {
  count = new PNCounter()

  @Command()
  add(): number {
    this.count.add(1)
    return this.count.value
  }
}

@Replicated({ name: "Likes", version: 1, group: "likes", mode: multiMaster({ conflicts: crdt() }) })
class Likes extends Merging {}

@Replicated({
  name: "Views",
  version: 1,
  group: "views",
  mode: leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() }),
})
class Views extends Merging {}

const TAGGED = { partitions: 2, tags: true }
const stack = new AsyncDisposableStack()
let dev: Development
let client: Client
let connection: Connection

beforeAll(async () => {
  dev = stack.use(await develop([Order, Till, Likes, Views], { ...TAGGED, onEvent: () => undefined }))
  client = stack.use(await connect({ servers: dev.servers }))
  connection = stack.use(await openConnection({ servers: dev.servers, name: "test" }))
})
afterAll(() => stack.disposeAsync())

/** Returns a key in partition 1, which every class would have in partition 0 without tags. */
function keyOf(name: string): string {
  for (let i = 0; ; i++) {
    const key = `{${i}}${name}`
    const isMoved = (type: string): boolean =>
      partitionOf({ type, key }, TAGGED) > partitionOf({ type, key }, { partitions: 2 })
    if (["Order", "Till", "Likes", "Views"].every(isMoved)) return key
  }
}

/** Opens a client while the group seems to have one partition and no tags. */
async function whileUnpartitioned<Result>(group: string, open: () => Promise<Result>): Promise<Result> {
  const stream = streamName(GroupName(group), Partition(0))
  const record = (settings: Readonly<Record<string, string>>): Promise<void> =>
    updateStream(connection, stream, (config) => {
      const metadata = { ...config.metadata }
      delete metadata["lockstep.tags"]
      return { metadata: { ...metadata, ...settings } }
    })
  await record({ "lockstep.partitions": "1" })
  const opened = await open()
  await record({ "lockstep.partitions": "2", "lockstep.tags": "1" })
  return opened
}

describe("a group with tags", () => {
  it("routes calls, timers, linked messages, events and runs by the tag", async () => {
    const key = keyOf("all")
    expect([await client.partitionOf(Order, key), await client.partitionOf(Till, key)]).toEqual([1, 1])
    await expect(client.partitionOf(Order, "")).rejects.toThrow(InvalidArgument)
    const events = client.events(Order, { key, after: "oldest" })[Symbol.asyncIterator]()
    await client.actor(Order, "sender").tell(key)
    expect((await events.next()).value).toMatchObject({ key, event: 1 })
    await dev.settled()
    const run = await client.actor(Order, key).charge()
    expect(await client.run(run.id).result()).toBe(2)
    for (const one of [Order, Till]) expect(await Readable.from(client.keys(one)).toArray()).toContain(key)
  })

  it("makes a dead letter of a message that a link without the setting has misrouted", async () => {
    const links = [{ group: GroupName("tills"), partitions: 2, quorum: 1, classes: ["Till"] }]
    await changeOutbox(connection, { group: "main", change: { _tag: "Link", links } })
    await client.actor(Order, "sender").tell(keyOf("lost"))
    await dev.settled()
    await linkGroups({ servers: dev.servers, groups: ["main", "tills"] })
    const outboxes = await readOutboxes(connection, { group: "tills" })
    expect(outboxes.map(({ reports }) => reports[0]?.deadLetters)).toEqual([1, 0])
    expect(await Readable.from(client.keys(Till)).toArray()).not.toContain(keyOf("lost"))
  })
})

describe("a client that asks the wrong partition", () => {
  it.for([
    ["main", Order],
    ["tills", Till],
    ["likes", Likes],
    ["views", Views],
  ] as const)("follows `Moved` in group %s, and executes each call once", async ([group, actorClass]) => {
    await using stale = await whileUnpartitioned(group, () => connect({ servers: dev.servers, group }))
    const key = keyOf("moved")
    const actor = stale.actor<Order | Till | Merging>(actorClass, key)
    expect(await stale.partitionOf(actorClass, key)).toBe(0)
    expect(await Promise.all([actor.add(), actor.add()])).toEqual([1, 2])
    expect([await actor.add(), await stale.partitionOf(actorClass, key)]).toEqual([3, 1])
    expect(stale.counts.commands).toBe(5) // the handle has sent the last call directly
  })

  it("gets neither an empty actor from an eventual read, nor an unknown run", async () => {
    const [key, options] = [keyOf("read"), { servers: dev.servers }]
    await client.actor(Order, key).add()
    const { id } = await client.actor(Order, key).charge()
    await using dynamic = await whileUnpartitioned("main", () => connectDynamic(options))
    expect(await dynamic.call("Order", key, "read", [], { reads: "eventual" })).toMatchObject({ result: 1 })
    expect(await dynamic.partitionOf("Order", key)).toBe(1)
    await using stale = await whileUnpartitioned("main", () => connect(options))
    expect(await stale.run(id).result()).toBe(1)
  })
})

it("turns tags on only for a new or unpartitioned group, and never off", async () => {
  const log = { copies: 1, maxBytes: 2 ** 24, maxEntryBytes: 2 ** 20 } as const
  const create = (partitions: number, wanted: { readonly tags?: boolean }): ReturnType<typeof createGroup> =>
    createGroup({
      servers: dev.servers,
      environment: "development",
      group: `g${partitions}`,
      replicas: ["r0"],
      log,
      partitions,
      ...wanted,
    })
  for (const partitions of [1, 2]) expect(await create(partitions, {})).not.toHaveProperty("tags")
  await expect(create(2, { tags: true })).rejects.toThrow("only a new group or one with a single partition")
  expect([await create(1, { tags: true }), await create(1, {})]).toMatchObject([
    { tags: true },
    { tags: true },
  ])
  await expect(create(1, { tags: false })).rejects.toThrow("cannot be turned off")
})
