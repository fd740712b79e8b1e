import { setTimeout as sleep } from "node:timers/promises"
import { formatRunId, parseRunId } from "@lockstep/actor"
import { partitionOf } from "@lockstep/core"
import { Effect } from "effect"
import {
  ActorError,
  type Client,
  Command,
  connect,
  Forbidden,
  host,
  InvalidArgument,
  NoQuorum,
  primaryBackup,
  Replicated,
  type RunHandle,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { develop, type Development } from "lockstep/develop"
import { connectDynamic, declareActor, type DynamicClient } from "lockstep/dynamic"
import { type EffectRunHandle, Lockstep } from "lockstep/effect"
import { createInMemoryClient } from "lockstep/testing"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { z } from "zod"

vi.setConfig({ testTimeout: 60_000, hookTimeout: 60_000 })

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const crashMode = stateMachine({ faults: 2, faultModel: "crash" })

@Replicated({ name: "test/Order", version: 1, group: "orders", messaging: true, onError: "rollback", mode })
class Order {
  cents = 0

  @Command()
  pay(cents: number): void {
    this.cents = cents
  }

  @Workflow({ returns: z.string().trim(), allow: ["shop", "main:test/Shop"] })
  *ship(item: string, context: WorkflowContext): Steps<string> {
    const cents = yield* context.until(() => this.cents)
    if (cents < 0) throw new ActorError("Refunded", { cents })
    return ` ${item} for ${cents} `
  }
}

/** The same class, as a contract module declares it. */
const DeclaredOrder = declareActor<{ ship(item: string): Steps<string> }>({
  name: "test/Order",
  version: 1,
  group: "orders",
  mode,
  messaging: true,
  methods: [{ name: "ship", kind: "command", isWorkflow: true, parameters: 1 }],
})

@Replicated({ name: "test/Shop", version: 1, messaging: true, onError: "rollback", mode: crashMode })
class Shop {
  @Workflow()
  *sell(context: WorkflowContext): Steps<string> {
    return yield* context.actor(DeclaredOrder, context.key).ship("child")
  }

  @Workflow({ onFailure: "fail" })
  *fail(name: string, context: WorkflowContext): Steps<void> {
    yield* context.actor(Till, context.key).raise(name)
  }
}

@Replicated({
  name: "test/Till",
  version: 1,
  group: "tills",
  messaging: true,
  mode: primaryBackup({ replication: "synchronous" }),
})
class Till {
  @Command()
  open(): void {}

  @Command()
  raise(name: string): void {
    throw name === "CardError" ? new ActorError(name, null) : Object.assign(new Error("gone"), { name })
  }
}

const actors = [Order, Shop, Till]

describe("with replicas", () => {
  const stack = new AsyncDisposableStack()
  let dev: Development
  let client: Client
  let second: Client
  let dynamic: DynamicClient

  beforeAll(async () => {
    dev = stack.use(await develop(actors, { partitions: 2, onEvent: () => undefined }))
    const options = { servers: dev.servers, callerName: "shop" }
    client = stack.use(await connect(options))
    second = stack.use(await connect(options))
    dynamic = stack.use(await connectDynamic(options))
  })
  afterAll(() => stack.disposeAsync())

  it("other clients recover a run by its id, in every partition", async () => {
    const keys = ["a", "b", "c", "d é/😀"]
    expect(new Set(keys.map((key) => partitionOf({ type: "test/Order", key }, { partitions: 2 }))).size).toBe(
      2,
    )
    for (const key of keys) {
      const run = await client.actor(Order, key).ship("tea")
      const results = Promise.all([run, second.run(run.id), dynamic.run(run.id)].map((one) => one.result()))
      expect(await second.run(run.id).status()).toMatchObject({
        state: "running",
        waitsFor: [{ kind: "until" }],
      })
      await client.actor(Order, key).pay(3)
      expect(await results).toEqual(["tea for 3", " tea for 3 ", " tea for 3 "]) // only the class has `returns`
    }
  })

  it.each([
    { code: "NoSuchKey", isException: true },
    { code: "CardError", isException: false },
  ])("a primary's $code keeps its kind in the run of another group", async (error) => {
    const run = await client.actor(Shop, "failing").fail(error.code)
    await expect(run.result()).rejects.toMatchObject(error)
  })

  it("waiting for a result makes no calls", async () => {
    const order = client.actor(Order, "patient")
    const run = await order.ship("tea")
    const executed = (): number =>
      dev.hosts.flatMap(({ status }) => status).reduce((sum, one) => sum + one.executed, 0)
    const results = Promise.all([run, second.run(run.id), dynamic.run(run.id)].map((one) => one.result()))
    // A client that polls never pauses for more than two seconds.
    await vi.waitFor(async () => {
      const before = executed()
      await sleep(2200)
      expect(executed()).toBe(before)
    }, 20_000)
    await order.pay(3)
    expect(await results).toHaveLength(3)
  })

  it("a result rejects with the run's error, or its cancellation", async () => {
    const order = client.actor(Order, "failing")
    const [failing, cancelled] = [await order.ship("tea"), await order.ship("jam")]
    await second.run(cancelled.id).cancel()
    await order.pay(-1)
    await expect(failing.result()).rejects.toMatchObject({
      _tag: "ActorError",
      code: "Refunded",
      data: { cents: -1 },
    })
    await expect(cancelled.result()).rejects.toMatchObject({ _tag: "ActorError", code: "Cancelled" })
  })

  it("an idempotency key gives the same run", async () => {
    const options = { idempotencyKey: "order-17" }
    const { id } = await client.actor(Order, "once", options).ship("tea")
    expect((await second.actor(Order, "once", options).ship("tea")).id).toBe(id)
    expect((await dynamic.call("test/Order", "once", "ship", ["tea"], options)).result).toBe(id)
  })

  it("`allow` applies to a run's status, result and cancellation", async () => {
    const run = await client.actor(Order, "private").ship("tea")
    await using stranger = await connect({ servers: dev.servers, callerName: "stranger" })
    const seen = stranger.run(run.id)
    for (const method of ["status", "result", "cancel"] as const)
      await expect(seen[method]()).rejects.toThrow(Forbidden)
    expect((await run.status()).state).toBe("running")
  })

  it.each([
    { token: "0".repeat(20) },
    { key: "other" },
    { type: "test/Gone" },
    { group: "gone" },
    { group: "tills", type: "test/Till" },
  ])("an id with %o is unknown", async (change) => {
    const address = parseRunId((await client.actor(Order, "known").ship("tea")).id)
    const id = formatRunId(Object.assign({}, address, change))
    for (const one of [second, dynamic])
      await expect(one.run(id).result()).rejects.toMatchObject({ code: "UnknownRun" })
  })

  it("the description marks a workflow, and a declared one is a child", async () => {
    expect(await dynamic.methodOf("test/Order", "ship")).toMatchObject({
      kind: "command",
      parameters: [{ name: "item" }],
      result: { type: "string" },
      workflow: { result: { type: "string" } },
    })
    const run = await client.actor(Shop, "parent").sell()
    await client.actor(Order, "parent").pay(5)
    expect(await run.result()).toBe(" child for 5 ")
  })

  it("the interruption of an Effect ends only the wait", async () => {
    const program = Effect.gen(function* () {
      const { actor, run, promises } = yield* Lockstep
      const started = yield* actor(Order, "effect").ship("tea")
      yield* started.result().pipe(Effect.timeoutOption("30 millis"))
      expect((yield* run(started.id).status()).state).toBe("running")
      const { commands } = promises.counts
      yield* Effect.sleep("100 millis")
      expect(promises.counts.commands).toBe(commands)
      yield* actor(Order, "effect").pay(1)
      expect(yield* started.result()).toBe("tea for 1")
      expect(yield* Effect.flip(run("typo").cancel())).toBeInstanceOf(InvalidArgument)
    })
    await Effect.runPromise(
      program.pipe(Effect.provide(Lockstep.layer({ servers: dev.servers, callerName: "shop" }))),
    )
  })

  it("one replica is not believed, and a wait outlasts the outage of the others", async () => {
    const { id } = await client.actor(Order, "outage").ship("tea")
    await client.actor(Order, "outage").pay(2)
    const sale = await client.actor(Shop, "outage").sell()
    for (const running of dev.hosts.slice(1)) await running.drain({ deadlineMs: 200 })
    await using late = await connect({
      servers: dev.servers,
      callerName: "shop",
      limits: { deadlineMs: 1000 },
    })
    const result = late.run(id).result()
    // The last replica states a quorum of 1 for Shop. Without the class, that may be a lie.
    const refusals = await Promise.allSettled([id, sale.id].map((one) => late.run(one).status()))
    const refusal = { reason: { _tag: "NoQuorum", needed: 2 } }
    expect(refusals).toMatchObject([refusal, refusal])
    expect((await sale.status()).id).toBe(sale.id)
    const options = {
      servers: dev.servers,
      actors,
      environment: "development",
      accept: ["unverified-callers"],
    } as const
    const restarted = await host({ ...options, replica: "r1", onEvent: () => undefined })
    stack.defer(() => restarted.drain({ deadlineMs: 200 }))
    expect(await result).toBe(" tea for 2 ")
  })
})

describe("in memory, the retry of a start gives its handle", () => {
  const options = {
    isUndecided: ({ method, attempt }: { method: string; attempt: number }) =>
      method === "sell" && attempt === 1,
  }

  it("with promises", async () => {
    await using client = createInMemoryClient(actors, options)
    const error: unknown = await client
      .actor(Shop, "a")
      .sell()
      .catch((cause: unknown) => cause)
    if (!(error instanceof NoQuorum)) throw error
    const run = await client.retry<RunHandle<string>>(error)
    await client.actor(Order, "a").pay(1)
    expect([await run.result(), await client.run(run.id).result()]).toEqual([
      " child for 1 ",
      " child for 1 ",
    ])
  })

  it("with Effects", async () => {
    const program = Effect.gen(function* () {
      const { actor, retry } = yield* Lockstep
      const sell = () => actor(Shop, "a").sell()
      const runs = [
        yield* sell().pipe(Effect.retry({ times: 1 })),
        yield* sell().pipe(Effect.catchTag("NoQuorum", (error) => retry<EffectRunHandle<string>>(error))),
      ]
      yield* actor(Order, "a").pay(1)
      return yield* Effect.forEach(runs, (run) => run.result())
    })
    const results = await Effect.runPromise(program.pipe(Effect.provide(Lockstep.layerTest(actors, options))))
    expect(results).toEqual([" child for 1 ", " child for 1 "])
  })
})
