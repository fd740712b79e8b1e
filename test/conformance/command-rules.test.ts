import { type Client, connect, Forbidden, host, type Host, httpProblemOf } from "lockstep"
import { createGroup } from "lockstep/admin"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
import { REPLICAS, startClosed } from "../../framework/cli/test/closed.ts"
import { caughtUp } from "../groups/hosts.ts"
import { errorOf } from "./bank.ts"
import { FOUR_MODES } from "./modes.ts"
import { olderTillIn, tillIn } from "./till.ts"

describe.each(FOUR_MODES)("a signed %s group", (_name, mode) => {
  const [Till, Older] = [tillIn(mode), olderTillIn(mode)]
  const [Keeping, Shared] = [tillIn(mode, { onError: "keep" }), tillIn(mode, { idempotencyKeys: "shared" })]
  const failures = [
    "refuse",
    "crash",
    "function",
    "large",
    ...(mode.traits.executes === "all" ? ["log", "promise"] : []),
  ]
  const lacksKeys = mode.traits.executes === "any"
  const stack = new AsyncDisposableStack()
  const warnings: Array<string> = []
  let [shop, office]: [Client, Client] = [] as never
  let hosts: ReadonlyArray<Host>

  beforeAll(async () => {
    const { as } = stack.use(await startClosed())
    const log = { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 } as const
    await createGroup({
      ...as("operator"),
      replicas: REPLICAS,
      log,
      environment: "development",
      signed: true,
    })
    const start = (replica: string) =>
      host({
        ...as(`replica-${replica}`),
        replica,
        actors: [Till, Keeping, Shared],
        determinism: "guarded",
        onEvent: (event) => void (event.event === "mode-warning" && warnings.push(event.detail)),
      })
    hosts = await Promise.all(REPLICAS.map(start))
    stack.defer(async () => void (await Promise.all(hosts.map((one) => one.drain({ deadlineMs: 100 })))))
    await caughtUp(hosts)
    shop = stack.use(await connect({ ...as("caller-shop"), limits: { deadlineMs: 60_000 } }))
    office = stack.use(await connect({ ...as("caller-office"), limits: { deadlineMs: 60_000 } }))
  }, 120_000)
  afterAll(() => stack.disposeAsync(), 120_000)

  it("creates no actor for a query, a rejected call or a rolled-back command", async () => {
    await shop.actor(Till, "read").state()
    await errorOf(shop.actor(Older, "invalid").pay({ cents: -1 }))
    await errorOf(shop.actor(Till, "undone").debit(1, "refuse"))
    await shop.actor(Till, "written").debit(1, "")
    await expect
      .poll(() => hosts.map(({ status }) => status[0]?.actors), { timeout: 20_000 })
      .toEqual([1, 1, 1])
  })

  it.each(failures)("rolls back a command that fails by %s, and keeps the rest of its batch", async (how) => {
    const till = shop.actor(Till, how)
    await till.debit(1, "")
    const batch = [till.debit(10, how), till.debit(2, ""), till.debit(20, how), till.debit(3, "")]
    const undone = { _tag: "ActorError", tookEffect: "no" }
    expect(await Promise.all(batch.map(errorOf))).toMatchObject([
      undone,
      { returned: 97 },
      undone,
      { returned: 94 },
    ])
    expect(await till.state()).toEqual([94, [1, 2, 3]])
  })

  it.each(failures.filter((how) => how !== "promise"))(
    "reports that changes were kept when a command without rollback fails by %s",
    async (how) => {
      const error = await errorOf(shop.actor(Keeping, how).debit(10, how))
      expect(error).toMatchObject({ tookEffect: "yes", message: expect.stringContaining("were kept") })
      expect(String(error)).not.toContain("refused")
      expect(await shop.actor(Keeping, how).state()).toEqual([90, [10]])
    },
  )

  it("rolls back a command that overflows the stack, even without rollback", async () => {
    const till = shop.actor(Keeping, "overflow")
    await till.debit(1, "")
    const undone = { code: "RangeError", tookEffect: "no" }
    expect(await errorOf(till.debit(10, "overflow"))).toMatchObject(undone)
    const batch = [till.debit(2, ""), till.debit(10, "overflow"), till.debit(3, "")]
    expect(await Promise.all(batch.map(errorOf))).toMatchObject([{ returned: 97 }, undone, { returned: 94 }])
    expect(await till.state()).toEqual([94, [1, 2, 3]])
  })

  it("tells a class's own error codes from Lockstep's", async () => {
    const till = shop.actor(Keeping, "codes")
    for (const code of ["Overloaded", "Postponed", "Nondeterminism", "UnknownActor", "Stuck"]) {
      const error = await errorOf(till.debit(1, `code ${code}`))
      expect(error).toMatchObject({ _tag: "ActorError", code, isDefect: false })
      expect(httpProblemOf(error)).toMatchObject({ status: 409, code, data: "mine" })
    }
    expect(await till.state()).toEqual([95, [1, 1, 1, 1, 1]])
    for (const [how, status] of Object.entries({ function: 500, crash: 500, lookalike: 409 }))
      expect(httpProblemOf(await errorOf(till.debit(1, how)))).toMatchObject({ status })
  })

  it("executes a failing command at most once under its idempotency key", async () => {
    for (const how of failures.filter((one) => one !== "promise")) {
      const till = shop.actor(Keeping, `keyed-${how}`, { idempotencyKey: "order-1" })
      for (let i = 0; i < 3; i++)
        expect(await errorOf(till.debit(10, how))).toMatchObject({ tookEffect: lacksKeys ? "no" : "yes" })
      expect(await till.state()).toEqual(lacksKeys ? [100, []] : [90, [10]])
    }
  })

  it("enforces the owner's schemas and types on an older caller, and fills in defaults", async () => {
    const older = shop.actor(Older, "older")
    const invalid = [older.pay({ cents: -500 }), older.refund(-5), older.debit("5", "")]
    for (const error of await Promise.all(invalid.map(errorOf)))
      expect(error).toMatchObject({ _tag: "InvalidArgument", tookEffect: "no" })
    expect(await older.pay({ cents: 10 })).toBe(89)
  })

  it("runs transforms and asynchronous checks once, at the caller, and warns about them at startup", async () => {
    const till = shop.actor(Till, "transformed")
    expect(await till.pay({ cents: 9, tip: 0.5 })).toBe(40)
    expect(await till.refund(2)).toBe(42)
    expect(warnings.join()).toContain("Till/pay, argument 1: replicas cannot enforce a transform at .tip")
    expect(warnings.join()).toContain(
      "Till/refund, argument 1: replicas cannot enforce an asynchronous check",
    )
  })

  it("never passes the context for an omitted argument", async () => {
    const till = shop.actor(Till, "priced")
    await expect(till.price(100)).rejects.toThrow("argument 2 is missing")
    expect([await till.price(100, { code: "half" }), await till.quote(100)]).toEqual([50, 100])
  })

  it("gives a command its caller's name, which no argument can override", async () => {
    expect([await shop.actor(Till, "who").whoAmI(), await office.actor(Till, "who").whoAmI()]).toEqual([
      "shop",
      "office",
    ])
    await expect(shop.actor(Older, "who").whoAmI({ callerName: "office" })).rejects.toThrow(
      "expected 0 arguments, got 1",
    )
  })

  it("rejects callers that a method does not allow", async () => {
    expect(await errorOf(shop.actor(Older, "safe").empty())).toMatchObject({
      _tag: "Forbidden",
      tookEffect: "no",
    })
    await expect(shop.actor(Till, "safe").audit()).rejects.toBeInstanceOf(Forbidden)
    expect(await shop.actor(Till, "safe").state()).toEqual([100, []])
    await office.actor(Till, "safe").empty()
    expect(await office.actor(Till, "safe").state()).toEqual([0, []])
  })

  it("does not deny the effect of a command whose idempotency key no replica has looked up", async () => {
    const options = { idempotencyKey: "order-1" }
    const forbidden = await errorOf(shop.actor(Older, "unread", options).empty())
    const invalid = await errorOf(shop.actor(Till, "unread", options).pay({ cents: -1 }))
    expect([forbidden instanceof Forbidden, invalid]).toMatchObject([
      true,
      { _tag: "InvalidArgument", tookEffect: "unknown" },
    ])
    expect(httpProblemOf(forbidden)).toMatchObject({
      status: 403,
      tookEffect: "unknown",
      detail: expect.stringContaining("an earlier request"),
    })
  })

  it("rejects another caller's idempotency key unless keys are shared", async ({ skip }) => {
    skip(lacksKeys, "the modes that merge refuse all idempotency keys")
    const options = { idempotencyKey: "order-1" }
    for (const Class of [Till, Shared, Till])
      expect(await office.actor(Class, "k", options).debit(1, "")).toBe(99)
    await expect(shop.actor(Till, "k", options).debit(1, "")).rejects.toThrow(
      "already used by another caller",
    )
    expect(await shop.actor(Shared, "k", options).debit(1, "")).toBe(99)
    expect(await shop.actor(Till, "k").state()).toEqual([99, [1]])
  })
})
