import { type EffectAttempt, provide } from "@lockstep/actor"
import { afterEach, expect, it, vi } from "vitest"
import { createInMemoryClient, type InMemoryOptions } from "../../src/index.ts"
import { DAY_MS, Ledger, Plan, Price } from "./workflow-actors.ts"

afterEach(() => void vi.restoreAllMocks())

function start(effects: NonNullable<InMemoryOptions["effects"]> = {}) {
  const [time, printed] = [{ nowMs: 0 }, new Array<string>()]
  vi.spyOn(process.stderr, "write").mockImplementation((text) => printed.push(String(text)) > 0)
  const options = { clock: () => time.nowMs, dependencies: [provide(Price, 2)], effects }
  const client = createInMemoryClient([Plan, Ledger], options)
  return { client, plan: client.actor(Plan, "a"), ledger: client.actor(Ledger, "a"), time, printed }
}

it("runs a month after one jump of the clock, with a child run and a replaced effect", async () => {
  const { client, plan, ledger, time, printed } = start({ mail: async () => "sent" })
  await using _ = client
  const run = await plan.bill(DAY_MS)
  time.nowMs += 30 * DAY_MS
  expect(await client.run(run.id).result()).toBe("sent")
  expect(await run.status()).toMatchObject({ state: "completed", endedMs: 30 * DAY_MS })
  expect(await ledger.read()).toBe(60)
  expect(printed).toEqual(['INFO  Plan("a").bill: billed\n'])
})

it("compensates a run that is cancelled half way", async () => {
  const { client, plan, ledger, time } = start()
  await using _ = client
  const run = await plan.bill(DAY_MS)
  time.nowMs += 10.5 * DAY_MS
  await expect.poll(() => ledger.read(), { interval: 1 }).toBe(20)
  await run.cancel()
  await expect(run.result()).rejects.toMatchObject({ code: "Cancelled" })
  expect(await ledger.read()).toBe(0)
})

it("fires a timer before a later timeout, although one jump passes both", async () => {
  const { client, plan, time } = start()
  await using _ = client
  const [paid, unpaid] = [await plan.awaitPayment(), await client.actor(Plan, "b").awaitPayment()]
  await plan.payTomorrow()
  time.nowMs += 30 * DAY_MS
  expect(await paid.result()).toBe(true)
  await expect(unpaid.result()).rejects.toMatchObject({ code: "TimedOut" })
  time.nowMs += DAY_MS
  await expect(paid.status()).rejects.toMatchObject({ code: "UnknownRun" })
})

it("does not time out a running effect when the clock jumps", async () => {
  const { promise, resolve } = Promise.withResolvers<string>()
  const { client, plan, time } = start({ slow: () => promise })
  await using _ = client
  const run = await plan.send("slow", { attempts: 1 })
  time.nowMs += DAY_MS
  expect(await run.status()).toMatchObject({ state: "running" })
  resolve("done")
  expect(await run.result()).toBe("done")
})

it("repeats a failed effect with the same id, and prints each failure", async () => {
  const down = vi.fn<(attempt: EffectAttempt) => unknown>(() => Promise.reject(new RangeError("no line")))
  const { client, plan, time, printed } = start({ down })
  await using _ = client
  const run = await plan.send("down", { attempts: 3 })
  time.nowMs += 60_000
  await expect(run.result()).rejects.toMatchObject({ code: "RangeError", data: null })
  expect(down.mock.calls.map(([{ attempt }]) => attempt)).toEqual([1, 2, 3])
  expect(new Set(down.mock.calls.map(([{ id }]) => id)).size).toBe(1)
  expect(printed[2]).toMatch(
    /^Attempt 3 of the effect "down" in Plan\/send failed: RangeError: no line\n +at /,
  )
})

it("follows the system clock, and runs an effect that has no replacement as written", async () => {
  await using client = createInMemoryClient([Plan, Ledger], {
    effects: { hang: () => new Promise(() => undefined) },
  })
  const plan = client.actor(Plan, "a")
  vi.spyOn(process.stderr, "write").mockReturnValue(true)
  expect(await (await plan.send("toString", {})).result()).toBe("not replaced")
  const hanging = await plan.send("hang", { attempts: 2, timeout: 5, backoff: 1 })
  await expect(hanging.result()).rejects.toMatchObject({ code: "TimedOut" })
})

it.each([{ mail: "sent" }, new Map([["mail", () => "sent"]]), null])("refuses the effects %o", (effects) => {
  // @ts-expect-error -- JavaScript callers can pass anything
  expect(() => createInMemoryClient([Plan], { effects })).toThrow("`effects` must be a plain object")
})
