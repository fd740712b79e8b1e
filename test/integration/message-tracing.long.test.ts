import type { ReplicationMode } from "@lockstep/replication"
import { context as contexts, propagation, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api"
import {
  type ActorContext,
  ActorError,
  Command,
  primaryBackup,
  Replicated,
  type SendOptions,
  stateMachine,
} from "lockstep"
import { linkGroups } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { incoming, inMemory, pathOf } from "../telemetry/in-memory.ts"
import { take } from "./diary.ts"

const { spans, records } = inMemory()
const soon = { timeout: 30_000 }
const SEND = expect.stringMatching(/^send (cmd|ask)\.shop\.0$/)
const TO_THE_BANK = ["Shop/order", SEND, "send Shop/bill", "send Bank/charge", "process Bank/charge"]
const voted = stateMachine({ faults: 1, faultModel: "byzantine" })

// Each test has its own key, because a slow replica's spans may end during the next test.
const spansOf = (key: string) => spans().filter(({ attributes }) => attributes["lockstep.actor.key"] === key)
const named = (key: string, name: string) => spansOf(key).filter((span) => span.name === name)
const tracesOf = (key: string, name: string) => [
  ...new Set(named(key, name).map((span) => span.spanContext().traceId)),
]

const pathTo = (key: string, name: string) => pathOf(named(key, name)[0], spans())

/** Creates a span of the command's own, with the baggage that the command sees. */
function mark(name: string, { key }: ActorContext): void {
  const tenant = propagation.getActiveBaggage()?.getEntry("tenant")?.value ?? "none"
  trace
    .getTracer("test")
    .startSpan(name, { attributes: { tenant, "lockstep.actor.key": key } })
    .end()
}

@Replicated({ name: "Bank", version: 1, mode: voted, group: "bank", messaging: true })
class Bank {
  @Command()
  charge(amount: number, context: ActorContext<number>): void {
    if (amount < 0) throw new ActorError("Negative")
    context.emit(amount)
  }
}

function shopIn(mode: ReplicationMode) {
  @Replicated({ name: "Shop", version: 1, mode, group: "shop", messaging: true })
  class Shop {
    @Command()
    order(amount: number, options: SendOptions, context: ActorContext): void {
      mark("in order", context)
      context.send(Shop, context.key, options).bill(amount)
    }

    @Command()
    bill(amount: number, context: ActorContext): void {
      mark("in bill", context)
      context.send(Bank, context.key).charge(amount)
    }

    @Command()
    stop(name: string, context: ActorContext): void {
      context.cancel(name)
    }
  }
  return Shop
}

describe.each([
  { name: "a state machine", mode: voted, executions: 3 },
  { name: "a primary", mode: primaryBackup({ replication: "synchronous" }), executions: 1 },
])("a call to $name that causes messages in another group", ({ mode, executions }) => {
  const Shop = shopIn(mode)
  const stack = new AsyncDisposableStack()
  let group: HostGroup
  let client: Awaited<ReturnType<HostGroup["connect"]>>
  beforeAll(async () => {
    group = stack.use(await HostGroup.start([Shop, Bank], { group: "shop", hosting: { traceKeys: true } }))
    await linkGroups({ servers: group.server.url, groups: ["shop", "bank"] })
    client = stack.use(await group.connect({ baggage: ["tenant"], traceKeys: true }))
  }, 60_000)
  afterAll(() => stack.disposeAsync())

  /** Orders, and returns the first `count` events that the bank emits for the key. */
  async function order(key: string, options: SendOptions = {}, count = 1) {
    await client.actor(Shop, key).order(5, options)
    await using events = client.events(Bank, { key, after: "oldest" })
    return await take(events, count)
  }

  it("is one trace, which reaches the subscriber", async () => {
    const [received] = await order("one")
    await expect.poll(() => named("one", "process Bank/charge"), soon).toHaveLength(3)
    await expect.poll(() => named("one", "process Shop/bill"), soon).toHaveLength(executions)
    const [call] = tracesOf("one", "Shop/order")
    for (const name of ["process Shop/bill", "in bill", "process Bank/charge"])
      expect(tracesOf("one", name)).toEqual([call])
    expect(received?.traceparent).toMatch(new RegExp(`^00-${call}-[0-9a-f]{16}-01$`))
    const charges = named("one", "process Bank/charge")
    expect(charges[0]).toMatchObject({
      kind: SpanKind.CONSUMER,
      status: { code: SpanStatusCode.UNSET },
      attributes: {
        "messaging.system": "lockstep",
        "messaging.operation.type": "process",
        "messaging.destination.name": "Bank/charge",
        "lockstep.message.sender": "shop:Shop",
        "lockstep.group": "bank",
      },
    })
    const ids = new Set(charges.map(({ attributes }) => attributes["messaging.message.id"]))
    expect([...ids]).toEqual([expect.any(String)])
  })

  it("puts each handler below its message's send, with a link to the sender", async () => {
    await order("why")
    await expect.poll(() => pathTo("why", "process Bank/charge"), soon).toEqual(TO_THE_BANK)
    const linked = () =>
      named("why", "process Bank/charge").map(
        ({ links }) => spans().find((one) => one.spanContext().spanId === links[0]?.context.spanId)?.name,
      )
    await expect.poll(linked, soon).toContain("process Shop/bill")
  })

  it.each([0, 1])(
    "passes tracestate, baggage and the flags %i through a timer and a message to an event",
    async (flags) => {
      const [received] = await contexts.with(incoming(flags), () => order(`bag${flags}`, { after: 10 }))
      const traceparent = expect.stringMatching(`^00-a{32}-[0-9a-f]{16}-0${flags}$`)
      expect(received).toMatchObject({ traceparent, tracestate: "shop=blue", baggage: "tenant=acme" })
      expect(named(`bag${flags}`, "in bill")[0]?.attributes["tenant"]).toBe(flags === 1 ? "acme" : undefined)
    },
  )

  it("makes no span at any hop if it is not sampled", async () => {
    const parent = { traceId: "a".repeat(32), spanId: "b".repeat(16), traceFlags: 0 }
    await contexts.with(trace.setSpanContext(contexts.active(), parent), async () => {
      expect(await order("quiet", { every: 1000, after: 0, name: "bill" })).toHaveLength(1)
      await client.actor(Shop, "quiet").stop("bill")
    })
    expect(spansOf("quiet")).toEqual([])
  })

  it("starts a linked trace for each firing of a recurring timer, with the firing's messages", async () => {
    const received = await order("daily", { every: 1000, after: 0, name: "bill" }, 2)
    await client.actor(Shop, "daily").stop("bill")
    const firings = received.map(({ traceparent }) => traceparent?.slice(3, 35))
    const [call] = tracesOf("daily", "Shop/order")
    expect(new Set([call, ...firings]).size).toBe(3)
    for (const name of ["fire Shop/bill", "process Bank/charge"])
      expect(tracesOf("daily", name).slice(0, 2)).toEqual(firings)
    expect(named("daily", "fire Shop/bill")[0]?.links.map(({ context }) => context.traceId)).toEqual([call])
    await expect
      .poll(() => pathTo("daily", "process Bank/charge"), soon)
      .toEqual(["timer Shop/bill", "send Bank/charge", "process Bank/charge"])
  })

  it("marks a dead letter's span, and logs it", async () => {
    await client.actor(Shop, "bad").order(-1, {})
    const logged = () =>
      records.getFinishedLogRecords().filter((one) => one.eventName === "lockstep.message.dead_letter")
    await expect.poll(logged, soon).toHaveLength(3)
    expect(logged()[0]?.attributes).toMatchObject({
      "error.type": "Negative",
      "lockstep.message.sender": "shop:Shop",
      "messaging.destination.name": "Bank/charge",
    })
    expect(named("bad", "process Bank/charge")[0]).toMatchObject({
      status: { code: SpanStatusCode.ERROR },
      attributes: { "error.type": "Negative" },
    })
  })

  it("stays connected if the primary or the first voter stops before a timer fires", async () => {
    const first = (executions === 1 && group.primary) || "r0"
    await client.actor(Shop, "over").order(5, { after: 500 })
    await group.stop(first)
    await expect.poll(() => pathTo("over", "process Bank/charge"), soon).toEqual(TO_THE_BANK)
    await group.start(first)
  })

  it("includes a timer that fires after a restart, while the replay makes no spans", async () => {
    await client.actor(Shop, "late").order(5, { after: 1500 })
    await group.stopAll()
    await group.startAll()
    await using events = client.events(Bank, { key: "late", after: "oldest" })
    await take(events, 1)
    const call = tracesOf("late", "Shop/order")
    expect(call).toHaveLength(1)
    for (const name of ["fire Shop/bill", "process Bank/charge"]) expect(tracesOf("late", name)).toEqual(call)
    expect(spansOf("one")).toEqual([])
    await expect.poll(() => pathTo("late", "process Bank/charge"), soon).toEqual(TO_THE_BANK)
  })
})
