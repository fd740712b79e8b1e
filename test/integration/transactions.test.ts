import { serveGateway } from "@lockstep/gateway"
import { context as otel, SpanStatusCode, trace } from "@opentelemetry/api"
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks"
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace"
import {
  type ActorContext,
  ActorError,
  type Client,
  Command,
  connect,
  Forbidden,
  host,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { createGroup, splitGroup } from "lockstep/admin"
import { develop, type Development } from "lockstep/develop"
import { createInMemoryClient, createTestContext } from "lockstep/testing"
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Account", version: 1, mode, messaging: true, events: { allow: "anyone" } })
class Account {
  balance = 100
  notes: Array<string> = []

  @Command()
  add(amount: number, context: ActorContext<string>): number {
    context.emit(`${context.key} ${amount}`)
    context.send(Account, context.key, { after: 1 }).note(`by ${context.callerName}`)
    if (!Number.isFinite(amount)) throw new TypeError("no amount")
    if (this.balance + amount < 0) throw new ActorError("Overdrawn")
    return (this.balance += amount)
  }

  @Command()
  note(text: string, context: ActorContext): void {
    this.notes.push(`${text}, from ${context.caller}`)
  }

  @Command({ allow: [] })
  seize(): void {}

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  @Query()
  read(): { balance: number; notes: Array<string> } {
    return { balance: this.balance, notes: this.notes }
  }

  @Workflow()
  *awaitBalance(balance: number, context: WorkflowContext): Steps<number> {
    return yield* context.until(() => (this.balance >= balance ? this.balance : 0))
  }
}

/** Has neither fields nor messaging. */
@Replicated({ name: "Teller", version: 1, mode })
class Teller {
  @Command({ transaction: "group" })
  book(lines: Array<[key: string, amount: number]>, context: ActorContext): Array<number> {
    return lines.map(([key, amount]) => context.call(Account, key).add(amount))
  }

  @Command({ transaction: "group" })
  act(key: string, method: "seize" | "close" | "awaitBalance", context: ActorContext): void {
    Reflect.apply(context.call(Account, key)[method], undefined, method === "awaitBalance" ? [1] : [])
  }

  @Command({ transaction: "group" })
  ring(context: ActorContext): void {
    context.call(Till, "a").open()
  }

  @Query({ transaction: "group" })
  total(keys: Array<string>, context: ActorContext): number {
    return keys.reduce((sum, key) => sum + context.call(Account, key).read().balance, 0)
  }
}

@Replicated({ name: "Order", version: 1, mode, messaging: true })
class Order {
  @Command({ transaction: "group" })
  pay(from: string, to: string, amount: number, context: ActorContext): Array<number> {
    return context.call(Teller, "a").book([
      [to, amount],
      [from, -amount],
    ])
  }

  @Command()
  payLater(from: string, to: string, context: ActorContext): void {
    context.send(Order, context.key).pay(from, to, 1)
    context.send(Order, context.key, { after: 1 }).pay(from, to, 2)
  }

  @Workflow()
  *payTwice(from: string, to: string, context: WorkflowContext): Steps<unknown> {
    const order = context.actor(Order, context.key)
    yield* order.pay(from, to, 60)
    try {
      return yield* order.pay(from, to, 60)
    } catch (error) {
      return error instanceof ActorError && [error.code, error.tookEffect]
    }
  }
}

@Replicated({ name: "Till", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Till {
  @Command()
  open(): void {}

  @Command()
  count(context: ActorContext): void {
    context.call(Till, "b").open()
  }
}

const ACTORS = [Account, Teller, Order, Till]
const exporter = new InMemorySpanExporter()
const stack = new AsyncDisposableStack()
let dev: Development

beforeAll(async () => {
  trace.setGlobalTracerProvider(
    new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }),
  )
  otel.setGlobalContextManager(new AsyncLocalStorageContextManager().enable())
  stack.defer(() => [trace, otel].forEach((api) => api.disable()))
  dev = stack.use(await develop(ACTORS, { storage: "disk", onEvent: () => undefined }))
})
afterAll(() => stack.disposeAsync())

describe.each([
  ["a group", () => connect({ servers: dev.servers })],
  ["the in-memory client", async () => createInMemoryClient(ACTORS)],
])("a transaction in %s", (_, open) => {
  let client: Client
  beforeAll(async () => void (client = stack.use(await open())))
  const read = (key: string) => client.actor(Account, key).read()
  const teller = () => client.actor(Teller, "a")

  it("keeps its callees' timers and events only if it succeeds, each under its own sender", async () => {
    const events = client.events(Account, { after: "oldest" })
    const order = client.actor(Order, "a")
    await expect(order.pay("ada", "bob", 500)).rejects.toMatchObject({ code: "Overdrawn", tookEffect: "no" })
    expect(await order.pay("ada", "bob", 30)).toEqual([130, 70])
    const seen: Array<unknown> = []
    for await (const { key, event } of events) if (seen.push([key, event]) === 2) break
    expect(seen).toEqual([
      ["bob", "bob 30"],
      ["ada", "ada -30"],
    ])
    await expect
      .poll(() => read("bob"))
      .toEqual({ balance: 130, notes: ["by main:Teller, from main:Account:bob"] })
  })

  it("starts from a message, a timer and a workflow's step", async () => {
    await client.actor(Order, "b").payLater("cem", "dan")
    await expect.poll(() => read("dan")).toMatchObject({ balance: 103 })
    const run = await client.actor(Order, "b").payTwice("cem", "dan")
    expect(await run.result()).toEqual(["Overdrawn", "no"])
    expect([(await read("dan")).balance, await teller().total(["cem", "dan"])]).toEqual([163, 200])
  })

  it("shows a callee's condition only the final state, and cannot delete that callee", async () => {
    const run = await client.actor(Account, "eve").awaitBalance(150)
    await teller().book([
      ["eve", 99],
      ["eve", -99],
    ])
    await expect(teller().act("eve", "close")).rejects.toMatchObject({ code: "RunsOpen" })
    await teller().book([["eve", 50]])
    expect(await run.result()).toBe(150)
    await teller().act("eve", "close")
    expect(await read("eve")).toEqual({ balance: 100, notes: [] })
  })

  it("names a callee that it may not call, and says that nothing has changed", async () => {
    const seizing = client.actor(Teller, "a", { idempotencyKey: "k" }).act("fay", "seize")
    await expect(seizing).rejects.toBeInstanceOf(Forbidden)
    await expect(seizing).rejects.toMatchObject({
      message: expect.stringMatching(/Account\("fay"\)\.seize: sender "main:Teller".*add the sender/),
      tookEffect: "no",
    })
    await expect(teller().act("fay", "awaitBalance")).rejects.toThrow("starts a workflow with context.send()")
    await expect(teller().ring()).rejects.toThrow('Till("a").open: the class is not in group main')
    await expect(client.actor(Till, "a").count()).rejects.toThrow("context.call() needs a stateMachine")
  })
})

it("a unit test's context refers to the in-memory client", () => {
  expect(() => new Teller().total(["a"], createTestContext())).toThrow("createInMemoryClient()")
})

it("a transaction works under a fake clock, also after a call", async () => {
  await using client = createInMemoryClient(ACTORS)
  vi.useFakeTimers({ now: 5000 })
  onTestFinished(() => void vi.useRealTimers())
  expect(await client.actor(Order, "a").pay("a", "b", 1)).toEqual([101, 99])
  expect(Date.now()).toBe(5000)
})

it("a snapshot never shows half a transfer, also as an eventual read", async () => {
  await using client = await connect({ servers: dev.servers })
  const totalOf = () => client.actor(Teller, "a", { reads: "eventual" }).total(["gus", "hal"])
  const calls = Array.from(
    { length: 50 },
    () => [client.actor(Order, "c").pay("gus", "hal", 1), totalOf()] as const,
  )
  const totals = await Promise.all(calls.map(([paid, total]) => paid.then(() => total)))
  expect(new Set(totals)).toEqual(new Set([200]))
})

it("the gateway starts a transaction", async () => {
  await using gateway = await serveGateway({ connect: { servers: dev.servers }, callers: "open", port: 0 })
  const response = await fetch(`${gateway.url}/actors/Order/d/pay`, {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify(["ian", "joy", 5]),
  })
  expect([response.status, await response.json()]).toEqual([200, [105, 95]])
})

it("a trace shows each call once for each replica, below its caller", async () => {
  await using client = await connect({ servers: dev.servers })
  const traced = async (amount: number) => {
    exporter.reset()
    await client
      .actor(Order, "e")
      .pay("kim", "lea", amount)
      .catch(() => undefined)
    const applied = () =>
      exporter.getFinishedSpans().filter(({ name }) => /^apply .*\/(pay|book|add)$/.test(name))
    await expect.poll(() => applied().filter(({ name }) => name.endsWith("pay"))).toHaveLength(3)
    const lines = applied().map(({ name, parentSpanContext, attributes, status }) => {
      const parent = applied().find((one) => one.spanContext().spanId === parentSpanContext?.spanId)
      return [parent?.name, name, attributes["error.type"], status.code === SpanStatusCode.ERROR && "!"]
        .filter(Boolean)
        .join(" > ")
        .replaceAll("apply ", "")
    })
    return Object.fromEntries(Array.from(Map.groupBy(lines, String), ([line, { length }]) => [line, length]))
  }
  expect(await traced(1)).toEqual({
    "Order/pay": 3,
    "Order/pay > Teller/book": 3,
    "Teller/book > Account/add": 6,
  })
  expect(await traced(500)).toEqual({
    "Order/pay": 3,
    "Order/pay > Teller/book > Overdrawn": 3,
    "Teller/book > Account/add": 3,
    "Teller/book > Account/add > Overdrawn": 3,
  })
  expect(await traced(Infinity)).toEqual({
    "Order/pay > TypeError > !": 3,
    "Order/pay > Teller/book > TypeError > !": 3,
    "Teller/book > Account/add > TypeError > !": 3,
  })
})

describe("a scope that does not fit", () => {
  const logs = {
    log: { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 },
    environment: "development",
  } as const

  @Replicated({ name: "Pot", version: 1, mode })
  class Pot {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }

    @Command({ transaction: "tag" })
    pass(to: string, context: ActorContext): number {
      return context.call(Pot, to).add()
    }
  }

  it("is not hosted, and creates no group", async () => {
    const { servers } = dev
    const [replicas, options] = [["r0", "r1", "r2"], { servers, group: "wide", replica: "r0" }]
    await expect(host({ ...options, actors: [Teller], create: { replicas, partitions: 2 } })).rejects.toThrow(
      'Teller.book: a "group" transaction needs a group with one partition, and this one has 2.',
    )
    await createGroup({ servers, group: "wide", replicas, ...logs, partitions: 3 })
    await expect(host({ ...options, actors: [Pot] })).rejects.toThrow(/Pot\.pass: .* has 3\. .*tags: true/)
  })

  it('refuses the split of a group with a "group" transaction', async () => {
    await expect(splitGroup({ servers: dev.servers, partitions: 2 })).rejects.toMatchObject({
      name: "SplitRefused",
      message: expect.stringMatching(/hosts Teller\.book, and a "group" transaction .*transaction: "tag"/),
    })
  })

  it('lets a group with a "tag" transaction split once its tags are on', async () => {
    await using own = await develop([Pot], { storage: "disk", onEvent: () => undefined })
    const { servers } = own
    await using client = await connect({ servers })
    const passAll = () =>
      Promise.all("abcdef".split("").map((tag) => client.actor(Pot, `{${tag}}x`).pass(`{${tag}}y`)))
    await passAll()
    await expect(splitGroup({ servers, partitions: 2 })).rejects.toThrow(/hosts Pot\.pass.*tags: true/)
    await createGroup({ servers, replicas: ["r0", "r1", "r2"], ...logs, tags: true })
    await splitGroup({ servers, partitions: 2 })
    expect(await passAll()).toEqual([2, 2, 2, 2, 2, 2])
  })
})
