import {
  ActorError,
  ByteWriter,
  InvalidArgument,
  OutcomeUnknown,
  Overloaded,
  Partition,
} from "@lockstep/core"
import { openConnection, UnknownGroup } from "@lockstep/nats"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { connect } from "../../src/client/connect.ts"
import { encodeSession } from "../../src/client/session.ts"
import { develop, type Development } from "../../../lockstep/src/develop/development.ts"
import {
  connectDynamic,
  declarationOf,
  declareActor,
  type DynamicClient,
  InvalidSession,
  UnknownTarget,
} from "../../src/dynamic/index.ts"
import { actors, Likes, Wallet } from "./classes.ts"

const TYPES = ["shop/Wallet", "Till", "Likes", "Score"]
let dev: Development
let client: DynamicClient

beforeAll(async () => {
  dev = await develop(actors, { partitions: 2 })
  client = await connectDynamic({ servers: dev.servers })
})
afterAll(async () => {
  await client.close()
  await dev.close()
})

describe("the description", () => {
  it("has the classes of all groups, also of a group that a class names", () => {
    expect(client.api.classes.map(({ name, group, mode }) => [name, group, mode.kind])).toEqual([
      ["Likes", "main-multi-master", "multi-master"],
      ["Score", "main-leaderless", "leaderless"],
      ["Till", "tills", "primary-backup"],
      ["shop/Wallet", "main", "state-machine"],
    ])
    expect(client.servingGroups).toEqual(["main", "main-leaderless", "main-multi-master", "tills"])
  })

  it("stays the same object while nothing changes", async () => {
    const { api } = client
    expect(await client.describe({ refresh: true })).toBe(api)
  })

  it("has only the listed groups, and needs one of them to exist", async () => {
    await using some = await connectDynamic({ servers: dev.servers, groups: ["tills", "planned"] })
    expect(some.api.classes.map(({ name }) => name)).toEqual(["Till"])
    await expect(connectDynamic({ servers: dev.servers, group: "typo" })).rejects.toThrow(UnknownGroup)
  })
})

describe.each(TYPES)("%s", (type) => {
  it("takes commands and queries", async () => {
    expect((await client.call(type, "first", "add", [5])).result).toBe(5)
    expect((await client.call(type, "first", "total")).result).toBe(5)
  })

  it("lists every key once, in pages that another client can continue", async () => {
    const keys = Array.from({ length: 11 }, (_, i) => `page-${i}`)
    await Promise.all([...keys, "other"].map((key) => client.call(type, key, "add", [1])))
    await using second = await connectDynamic({ servers: dev.servers })
    const pages = [await client.keys(type, { prefix: "page-", limit: 4 })]
    for (let cursor = pages[0]?.cursor; cursor !== undefined; cursor = pages.at(-1)?.cursor)
      pages.push(await second.keys(type, { prefix: "page-", limit: 4, cursor }))
    expect(pages.flatMap((page) => page.keys).toSorted()).toEqual(keys.toSorted())
    expect(Math.max(...pages.map((page) => page.keys.length))).toBe(4)
  })
})

describe("a call", () => {
  it("has the replicas run transforms and fill in defaults, with the result of a typed call", async () => {
    await using typed = await connect({ servers: dev.servers })
    const Declared = declareActor<Wallet>(declarationOf(await client.classOf("shop/Wallet")))
    const { result } = await client.call("shop/Wallet", "a", "received", ["ada", { cents: 1 }])
    expect(result).toEqual(["ada!", true, 7])
    expect(await typed.actor(Wallet, "a").received("ada", { cents: 1 }, 7)).toEqual(result)
    expect(await typed.actor(Declared, "a").received("ada", { cents: 1 }, 7)).toEqual(result)
  })

  it.each(["salt", "protect"])(
    "is refused if the replicas cannot run the transform of %s",
    async (method) => {
      await expect(client.call("shop/Wallet", "a", method, ["x"])).rejects.toThrow(InvalidArgument)
      expect((await client.call("shop/Wallet", "a", "total")).result).toBe(0)
    },
  )

  it("executes once with an idempotency key, or is refused in a mode that has none", async () => {
    const add = (type: string) => client.call(type, "once", "add", [5], { idempotencyKey: "order-1" })
    expect([(await add("Till")).result, (await add("Till")).result]).toEqual([5, 5])
    await expect(add("Score")).rejects.toThrow(/not supported in this mode/)
  })

  it("shares its idempotency key with a typed call", async () => {
    await using typed = await connect({ servers: dev.servers })
    await typed.actor(Wallet, "shared", { idempotencyKey: "k" }).add(3)
    expect((await client.call("shop/Wallet", "shared", "add", [3], { idempotencyKey: "k" })).result).toBe(3)
  })

  it("names the mistake in a class, a method, a key, an option or a cursor", async () => {
    await expect(client.call("Wallet", "a", "add")).rejects.toThrow(/no class "Wallet", only Likes, Score/)
    await expect(client.call("Till", "a", "constructor")).rejects.toThrow(UnknownTarget)
    await expect(client.call("Till", "", "total")).rejects.toThrow(/the actor key/)
    await expect(client.call("shop/Wallet", "a", "add", [-1])).rejects.toThrow(/argument 1: Too small/)
    await expect(client.call("Likes", "a", "total", [], { reads: "linearizable" })).rejects.toThrow(
      InvalidArgument,
    )
    await expect(client.keys("Till", { cursor: "!?x" })).rejects.toThrow(/the cursor/)
    await expect(client.keys("Till", { limit: 0 })).rejects.toThrow(/the limit/)
    await expect(client.events("Till")).rejects.toThrow(/no events/)
  })

  it("can be retried after its deadline, and takes effect once", async () => {
    await using hasty = await connectDynamic({ servers: dev.servers, limits: { deadlineMs: 500 } })
    await expect.poll(() => hasty.call("Till", "slow", "add", [0])).toBeDefined()
    const error: unknown = await hasty.call("Till", "slow", "addSlowly", [2]).catch((cause: unknown) => cause)
    if (!(error instanceof OutcomeUnknown)) throw error
    await expect.poll(async () => (await client.call("Till", "slow", "total")).result).toBe(2)
    expect(await hasty.retry(error)).toEqual({ result: 2, session: expect.stringMatching(/./) })
  })

  it("carries its traceparent to the replicas without an SDK, and ignores an invalid one", async () => {
    await using connection = await openConnection({ servers: dev.servers, name: "test" })
    let sent = ""
    connection.subscribe("cmd.main.>", (_, bytes) => (sent += Buffer.from(bytes).toString("latin1")))
    await connection.flush()
    const traceparent = `00-${"ab".repeat(16)}-${"cd".repeat(8)}-01`
    await client.call("shop/Wallet", "traced", "add", [1], { traceparent })
    await client.call("shop/Wallet", "traced", "add", [1], { traceparent: "nonsense" })
    await expect.poll(() => sent).toContain(traceparent)
  })

  it("is rejected once the client is closed", async () => {
    const closed = await connectDynamic({ servers: dev.servers })
    await closed.close()
    await expect(closed.call("Till", "a", "total")).rejects.toThrow(/closed/)
  })
})

it("delivers events", async () => {
  await using events = await client.events("shop/Wallet", { key: "loud" })
  await events.started
  await client.call("shop/Wallet", "loud", "add", [4])
  expect((await events[Symbol.asyncIterator]().next()).value).toMatchObject({ key: "loud", event: 4 })
})

describe("a session token", () => {
  it("carries the writes of several groups to another client, and to a typed one", async () => {
    const first = await client.call("Likes", "token", "add", [2])
    const { session } = await client.call("Till", "token", "add", [3], first)
    await using other = await connectDynamic({ servers: dev.servers })
    const bounded = await other.call("Till", "token", "total", [], {
      session,
      reads: { maxStalenessMs: 60_000 },
    })
    expect([bounded.result, (await other.call("Likes", "token", "total", [], bounded)).result]).toEqual([
      3, 2,
    ])
    await using typed = await connect({ servers: dev.servers, session })
    expect(await typed.actor(Likes, "token").total()).toBe(2)
  })

  it("is available after a command that threw and kept its changes", async () => {
    const error: unknown = await client.call("Likes", "unlucky", "add", [13]).catch((cause: unknown) => cause)
    if (!(error instanceof ActorError)) throw error
    expect(client.sessionAfter(error)).toBe((await client.call("Likes", "unlucky", "total")).session)
  })

  it("fails only its own call if it is malformed or names writes that do not exist", async () => {
    await expect(client.call("Likes", "a", "total", [], { session: "nonsense" })).rejects.toThrow(
      InvalidSession,
    )
    await using typed = await connect({ servers: dev.servers, group: "main-multi-master" })
    const writer = new ByteWriter(32)
    writer.varint(1) // one writer, with 99 records and no incarnations
    writer.string("r9~a")
    writer.varint(99)
    writer.varint(0)
    const part = writer.take()
    const session = encodeSession(new Map([0, 1].map((i) => [Partition(i), part])), typed.group)
    let isSettled = false
    const forged = client.call("Likes", "forged", "add", [1], { session }).finally(() => (isSettled = true))
    expect((await client.call("Likes", "forged", "add", [5])).result).toBe(5)
    expect(isSettled).toBe(false)
    await expect(forged).rejects.toThrow(Overloaded)
    expect((await client.call("Likes", "forged", "total")).result).toBe(5)
  })
})
