import type { RateLimit } from "@lockstep/core"
import { openConnection } from "@lockstep/nats"
import { collectGroupStatus } from "@lockstep/operator/readers"
import { type Client, Command, connect, host, type Host, Overloaded, Query, Replicated } from "lockstep"
import { createGroup } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { collect } from "../../framework/core/test/collect.ts"
import { publishRateLimits } from "../../framework/cli/src/apply/rate-limits.ts"
import { REPLICAS, startClosed } from "../../framework/cli/test/closed.ts"
import { type Add, flood, readCounters } from "../../framework/cli/test/flood.ts"
import { caughtUp } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

const LIMIT = { caller: "shop", perSecond: 100, burst: 20 }

describe.each(FOUR_MODES)("a %s group with two partitions and a rate limit", (_name, mode) => {
  @Replicated({ name: "Counter", version: 1, mode })
  class Counter {
    count = 0

    @Command()
    add(): number {
      return ++this.count
    }

    @Query()
    value(): number {
      return this.count
    }
  }
  const stack = new AsyncDisposableStack()
  const adderOf =
    (client: Client): Add =>
    (key) =>
      client.actor(Counter, key).add()
  let [hosts, shops]: [ReadonlyArray<Host>, ReadonlyArray<Client>] = [[], []]
  let office: Client
  let open: (caller: string, session?: string) => Promise<Client>
  let setLimits: (...limits: ReadonlyArray<RateLimit>) => Promise<void>
  const enforced = () => hosts.flatMap(({ status }) => status.map(({ rateLimits }) => rateLimits?.() ?? []))

  beforeAll(async () => {
    const { as } = stack.use(await startClosed({ partitions: 2 }))
    const log = { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 } as const
    const group = {
      replicas: REPLICAS,
      partitions: 2,
      log,
      environment: "development",
      signed: true,
    } as const
    await createGroup({ ...as("operator"), ...group })
    const start = (replica: string) =>
      host({ ...as(`replica-${replica}`), replica, actors: [Counter], determinism: "guarded" })
    hosts = await Promise.all(REPLICAS.map(start))
    stack.defer(async () => void (await Promise.all(hosts.map((one) => one.drain({ deadlineMs: 100 })))))
    await caughtUp(hosts)
    open = async (caller, session = "") =>
      stack.use(await connect({ ...as(`caller-${caller}`), session, limits: { deadlineMs: 60_000 } }))
    shops = await Promise.all(Array.from({ length: 4 }, () => open("shop")))
    office = await open("office")
    const operator = stack.use(await openConnection(as("operator")))
    setLimits = async (...limits) => {
      await publishRateLimits(operator, await collectGroupStatus(operator, { group: "main" }), limits)
      await expect.poll(enforced, { timeout: 30_000 }).toMatchObject(Array.from({ length: 6 }, () => limits))
    }
    // Open the sessions, and wait until every partition serves.
    for (const client of [...shops, office]) await readCounters(adderOf(client), "abcdefgh")
  }, 120_000)
  afterAll(() => stack.disposeAsync(), 120_000)

  it("never tells a repetition under its idempotency key that it took no effect", async ({ skip }) => {
    skip(mode.traits.executes === "any", "the modes that merge refuse all idempotency keys")
    const shop = await open("shop")
    const add = (idempotencyKey: string) =>
      shop
        .actor(Counter, "repeated", { idempotencyKey })
        .add()
        .catch((error) => error)
    expect(await add("paid")).toBe(1)
    await setLimits({ caller: "shop", perSecond: 1, burst: 1 })
    const [, , repeated, fresh] = await Promise.all(["a", "b", "paid", "c"].map(add))
    expect([repeated, fresh]).toMatchObject([1, { _tag: "Overloaded", tookEffect: "no" }])
    // The client now refuses most calls itself.
    const held = await Promise.all(Array.from({ length: 20 }, () => add("paid")))
    expect(new Set(held.filter((one) => one !== 1).map(({ tookEffect }) => tookEffect))).toEqual(
      new Set(["unknown"]),
    )
    await setLimits()
  })

  it("limits all clients of a flooding caller together, and serves another caller", async () => {
    await setLimits(LIMIT)
    const [shop, other] = await Promise.all([
      flood(shops.map(adderOf), 2000, { refusedMin: 200 }),
      flood([adderOf(office)], 1000),
    ])
    expect(other).toMatchObject({ refused: 0 })
    expect(other.admitted).toBeGreaterThanOrEqual(16)
    // Each replica may admit a burst, and a little more until it hears from its peers.
    expect(shop.admitted).toBeLessThan(3 * LIMIT.burst + 1.2 * LIMIT.perSecond * shop.seconds)
    expect(shop.admitted).toBeGreaterThan(2 * LIMIT.burst)
    expect(shop.messages).toEqual([
      expect.stringMatching(/^Caller "shop" has exceeded .* 100 calls per second/),
    ])
    const values = () =>
      Promise.all([...shop.counters.keys()].map((key) => office.actor(Counter, key).value()))
    await expect.poll(values, { timeout: 30_000 }).toEqual([...shop.counters.values()])
    const throttled = enforced().flatMap((limits) => limits.map((limit) => limit.throttled))
    const refusedByGroup = throttled.reduce((sum, n) => sum + n) / (mode.traits.executes === "all" ? 3 : 1)
    expect(refusedByGroup).toBeGreaterThan(0)
    expect(refusedByGroup).toBeLessThan(shop.refused)
  }, 120_000)

  it("does not use up a refused call's idempotency key, and stops refusing once the limit is gone", async () => {
    await setLimits({ caller: "office", perSecond: 1, burst: 1 })
    const options = mode.traits.executes === "any" ? {} : { idempotencyKey: "order-1" }
    const [plain, keyed] = [office.actor(Counter, "keyed"), office.actor(Counter, "keyed", options)]
    const [first, second] = await Promise.allSettled([plain.add(), keyed.add()])
    expect([first, second]).toMatchObject([{ value: 1 }, { reason: expect.any(Overloaded) }])
    await setLimits()
    const fresh = await open("office", office.session)
    expect(await fresh.actor(Counter, "keyed", options).add()).toBe(2)
    expect(await flood([adderOf(fresh)], 100)).toMatchObject({ refused: 0 })
  }, 120_000)

  it("lets a listing of keys wait for the limit instead of failing", async () => {
    await setLimits({ caller: "office", perSecond: 20, burst: 2 })
    const client = await open("office", office.session)
    expect(await collect(client.keys(Counter))).toEqual(expect.arrayContaining("abcdefgh".split("")))
  }, 120_000)
})
