import { context as contexts, SpanStatusCode, trace } from "@opentelemetry/api"
import { Command, Replicated, stateMachine, type Steps, Workflow, type WorkflowContext } from "lockstep"
import { linkGroups } from "lockstep/admin"
import { afterAll, beforeAll, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { incoming, inMemory, isBelow, outgoing, pathOf } from "../telemetry/in-memory.ts"

const { spans, records, exporter } = inMemory()
const soon = { timeout: 30_000 }
const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

// Each test has its own key, because a slow replica's spans may end during the next test.
const spansOf = (key: string) => spans().filter(({ attributes }) => attributes["lockstep.actor.key"] === key)
const named = (key: string, name: string) => spansOf(key).filter((span) => span.name === name)
const tracesOf = (key: string, name: string) => [
  ...new Set(named(key, name).map((span) => span.spanContext().traceId)),
]

const pathTo = (key: string, name: string) => pathOf(named(key, name)[0], spans())
const TO_THE_POST = [
  "workflow Shop/order",
  "step Shop/ship",
  "workflow Shop/ship",
  "step post",
  "run post",
  "POST",
]

@Replicated({ name: "Bank", version: 1, mode, group: "bank", messaging: true })
class Bank {
  @Command()
  charge(): void {}
}

@Replicated({ name: "Shop", version: 1, mode, group: "shop", messaging: true })
class Shop {
  isPaid = false

  @Command()
  pay(): void {
    this.isPaid = true
  }

  @Workflow()
  *order(context: WorkflowContext): Steps<string> {
    yield* context.actor(Bank, context.key).charge()
    yield* context.until(() => this.isPaid)
    context.log.info("paid")
    return yield* context.actor(Shop, context.key).ship()
  }

  @Workflow()
  *ship(context: WorkflowContext): Steps<string> {
    const attributes = { "lockstep.actor.key": context.key }
    const post = async ({ attempt }: { readonly attempt: number }): Promise<string> => {
      await Promise.resolve()
      trace.getTracer("test").startSpan("POST", { attributes }).end()
      if (attempt === 1) throw new RangeError("no van")
      return "shipped"
    }
    return yield* context.run("post", post, { backoff: 1 })
  }

  @Workflow()
  *ask(context: WorkflowContext): Steps<string> {
    return yield* context.run("ask", outgoing)
  }

  @Workflow({ onFailure: "fail" })
  *crash(context: WorkflowContext): Steps<void> {
    context.undo(context.actor(Bank, context.key).charge())
    yield* context.race([context.sleep(1), context.until(() => this.isPaid)])
    throw new TypeError("a bug")
  }
}

const stack = new AsyncDisposableStack()
let group: HostGroup
let client: Awaited<ReturnType<HostGroup["connect"]>>
beforeAll(async () => {
  group = stack.use(await HostGroup.start([Shop, Bank], { group: "shop", hosting: { traceKeys: true } }))
  await linkGroups({ servers: group.server.url, groups: ["shop", "bank"] })
  client = stack.use(await group.connect({ traceKeys: true, baggage: ["tenant"] }))
}, 60_000)
afterAll(() => stack.disposeAsync())

it("puts calls, child runs, attempts and log lines into the starter's trace", async () => {
  const run = await client.actor(Shop, "one").order()
  await client.actor(Shop, "one").pay()
  expect(await run.result()).toBe("shipped")
  await expect.poll(() => tracesOf("one", "Shop/order"), soon).toHaveLength(1)
  const start = tracesOf("one", "Shop/order")
  for (const name of ["process Bank/charge", "process Shop/ship", "run post", "POST"])
    expect({ [name]: tracesOf("one", name) }).toEqual({ [name]: start })
  const attempts = named("one", "run post")
  const same = {
    "lockstep.workflow": "Shop/ship",
    "lockstep.effect.id": attempts[0]?.attributes["lockstep.effect.id"],
  }
  expect(attempts).toMatchObject([
    { status: { code: SpanStatusCode.ERROR }, attributes: { ...same, "error.type": "RangeError" } },
    { status: { code: SpanStatusCode.UNSET }, attributes: { ...same, "lockstep.effect.attempt": 2 } },
  ])
  expect(named("one", "POST").map((span, i) => isBelow(span, attempts[i]))).toEqual([true, true])
  const lines = () => records.getFinishedLogRecords().filter(({ body }) => body === "paid")
  await expect.poll(lines, soon).toHaveLength(3)
  expect([...new Set(lines().map(({ spanContext }) => spanContext?.traceId))]).toEqual(start)
  await expect
    .poll(() => pathTo("one", "POST"), soon)
    .toEqual(["Shop/order", "send cmd.shop.0", ...TO_THE_POST])
  expect(pathTo("one", "process Bank/charge").slice(2, -1)).toEqual([
    "workflow Shop/order",
    "step Bank/charge",
  ])
})

it("links a wait to the call that ends it", async () => {
  const run = await client.actor(Shop, "wait").order()
  await expect.poll(async () => (await run.status()).waitsFor[0]?.kind, soon).toBe("until")
  await client.actor(Shop, "wait").pay()
  const linked = () => named("wait", "step until")[0]?.links.map(({ context }) => context.traceId)
  await expect.poll(linked, soon).toEqual(tracesOf("wait", "Shop/pay"))
  await run.result()
})

it("gives a run one child for each step, also for a sleep, a cancelled wait and a compensation", async () => {
  await client.actor(Shop, "steps").crash()
  const run = () => named("steps", "workflow Shop/crash")[0]
  await expect.poll(run, soon).toMatchObject({
    status: { code: SpanStatusCode.ERROR },
    attributes: { "lockstep.run.state": "failed", "error.type": "TypeError" },
  })
  const steps = spans().filter((span) => isBelow(span, run()) && "lockstep.step.number" in span.attributes)
  expect(
    Object.fromEntries(steps.map(({ name, attributes }) => [name, attributes["error.type"] ?? "ok"])),
  ).toEqual({ "step sleep": "ok", "step until": "Cancelled", "undo Bank/charge": "ok" })
})

it.each([0, 1])("passes tracestate, baggage and the flags %i to an effect", async (flags) => {
  const run = await contexts.with(incoming(flags), () => client.actor(Shop, "ask").ask())
  expect(await run.result()).toBe(`aaaa ${flags} shop=blue tenant=acme`)
})

it("records an exception of the workflow's own code in the trace", async () => {
  const run = await client.actor(Shop, "bug").crash()
  await expect(run.result()).rejects.toMatchObject({ code: "TypeError" })
  await expect.poll(() => tracesOf("bug", "Shop/crash"), soon).toEqual(tracesOf("bug", "resume Shop/crash"))
  expect(named("bug", "resume Shop/crash")[0]?.status).toEqual({
    code: SpanStatusCode.ERROR,
    message: "a bug",
  })
})

it("makes no span for a run whose start is not sampled", async () => {
  const parent = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: 0 }
  await contexts.with(trace.setSpanContext(contexts.active(), parent), async () => {
    await client.actor(Shop, "quiet").pay()
    expect(await (await client.actor(Shop, "quiet").order()).result()).toBe("shipped")
  })
  expect(spansOf("quiet")).toEqual([])
})

it("scenario 62: runs replay without spans, and go on although tracing has changed while they wait", async () => {
  const provider = trace.getTracerProvider()
  const [kept, dropped] = [
    await client.actor(Shop, "kept").order(),
    await client.actor(Shop, "dropped").order(),
  ]
  for (const key of ["kept", "dropped"])
    await expect.poll(() => named(key, "process Bank/charge"), soon).toHaveLength(3)
  const start = tracesOf("kept", "process Bank/charge")
  await group.stopAll()
  exporter.reset()
  await group.startAll()
  await client.actor(Shop, "kept").pay()
  expect(await kept.result()).toBe("shipped")
  expect(tracesOf("kept", "run post")).toEqual(start)
  expect([...named("kept", "process Bank/charge"), ...spansOf("one")]).toEqual([])
  await expect.poll(() => pathTo("kept", "POST").slice(1), soon).toEqual(TO_THE_POST)
  trace.disable()
  expect(trace.getTracerProvider()).not.toBe(provider)
  await client.actor(Shop, "dropped").pay()
  expect(await dropped.result()).toBe("shipped")
  expect(spansOf("dropped")).toEqual([])
})
