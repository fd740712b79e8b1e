import { type EffectAttempt, provide } from "@lockstep/actor"
import { openConnection } from "@lockstep/nats"
import { afterAll, beforeAll, expect, it } from "vitest"
import { ActorLogPrinter, type Client, connect, type HostEvent } from "../../src/index.ts"
import { develop, type Development } from "../../../lockstep/src/develop/development.ts"
import { DAY_MS, Ledger, Plan, Price } from "./workflow-actors.ts"

const failures: Array<HostEvent & { readonly event: "effect-failed"; readonly replica: string }> = []
const logged: Array<HostEvent & { readonly replica: string }> = []
const gate = Promise.withResolvers<string>()
const hanging: Array<AbortSignal> = []
const effects = {
  mail: () => "sent",
  slow: () => gate.promise,
  flaky: ({ attempt }: EffectAttempt) => (attempt < 4 ? Promise.reject(new Error("no line")) : "through"),
  hang: ({ attempt, signal }: EffectAttempt) =>
    attempt > 1 ? "taken over" : new Promise(() => hanging.push(signal)),
  count: ({ attempt }: EffectAttempt) => `attempt ${attempt}`,
}
const patient = { timeoutMs: 50_000 }

let dev: Development
let client: Client
beforeAll(async () => {
  dev = await develop([Plan, Ledger], {
    effects,
    dependencies: [provide(Price, 2)],
    onEvent(event) {
      if (event.event === "effect-failed") failures.push(event)
      if (event.event === "actor-log") logged.push(event)
    },
  })
  client = await connect({ servers: dev.servers })
}, 60_000)
afterAll(async () => {
  await client.close()
  await dev.close()
})

it.each([DAY_MS, 500])(
  "ends thirty sleeps of %i ms with one advance, calls another group, and logs once",
  async (pauseMs) => {
    const run = await client.actor(Plan, `${pauseMs}`).bill(pauseMs)
    const sinceMs = performance.now()
    dev.advance(30 * pauseMs)
    await dev.settled(patient)
    expect(await run.status()).toMatchObject({ state: "completed", result: "sent" })
    expect(await client.actor(Ledger, `${pauseMs}`).read()).toBe(60)
    expect(performance.now() - sinceMs).toBeLessThan(30 * pauseMs)
    await expect.poll(() => logged, { timeout: 10_000 }).toHaveLength(3)
    const printed: Array<string> = []
    const printer = new ActorLogPrinter((text) => printed.push(text))
    for (const event of logged.splice(0)) printer.take(event.replica, event)
    expect(printed).toEqual([`INFO  Plan("${pauseMs}").bill: billed`])
  },
)

it("fires a timer before a later timeout, and stops at the time asked for", async () => {
  const [paid, unpaid] = [
    await client.actor(Plan, "a").awaitPayment(),
    await client.actor(Plan, "b").awaitPayment(),
  ]
  await client.actor(Plan, "a").payTomorrow()
  await dev.advance("2 days")
  expect([(await paid.status()).state, (await unpaid.status()).state]).toEqual(["completed", "running"])
  await dev.advance("1 day")
  expect(await unpaid.status()).toMatchObject({ error: { code: "TimedOut" } })
  await dev.advance("25 hours")
  await expect(unpaid.status()).rejects.toMatchObject({ code: "UnknownRun" })
})

it("waits for a running effect instead of timing it out", async () => {
  const run = await client.actor(Plan, "a").send("slow", { attempts: 1 })
  dev.advance("1 week")
  await expect(dev.settled({ timeoutMs: 100 })).rejects.toThrow("an effect of Plan/send is running")
  gate.resolve("done")
  await dev.settled(patient)
  expect(await run.status()).toMatchObject({ state: "completed", result: "done" })
})

it("rotates failed attempts among the voters with one id, and shows their stacks in the log and the console", async () => {
  const run = await client.actor(Plan, "a").send("flaky", { backoff: "1 minute" })
  await dev.advance("1 hour")
  expect(await run.status()).toMatchObject({ result: "through" })
  const error = expect.stringMatching(/^Error: no line\n +at /)
  const same = { target: "Plan/send", effect: "flaky", id: failures[0]?.id, error }
  expect(failures).toMatchObject([same, same, same])
  expect(failures.map(({ attempt }) => attempt)).toEqual([1, 2, 3])
  expect(failures.map(({ replica }) => replica).toSorted()).toEqual(["r0", "r1", "r2"])
  await using connection = await openConnection({ servers: dev.servers, name: "console" })
  const errors: Array<unknown> = []
  connection.subscribe("status.shop.*", (_, bytes) =>
    errors.push(...(JSON.parse(Buffer.from(bytes).toString()).errors ?? [])),
  )
  connection.publish("status.shop", Buffer.from('{"query":"q","activity":{}}'.padEnd(65)))
  await expect.poll(() => errors, { timeout: 10_000 }).toHaveLength(3)
  expect(errors).toContainEqual(
    expect.objectContaining({ method: "send", caller: "effect flaky, attempt 2", stack: error }),
  )
})

it("scenario 34: a draining replica waits neither for a sleeping run nor for its hanging effect", async () => {
  await client.actor(Plan, "sleeper").bill(DAY_MS)
  const run = await client.actor(Plan, "a").spread("hang")
  await expect.poll(() => hanging.length, { timeout: 20_000 }).toBe(3)
  const sinceMs = performance.now()
  await dev.hosts[2]?.drain({ deadlineMs: 25_000 })
  expect(performance.now() - sinceMs).toBeLessThan(10_000)
  expect(hanging.filter(({ aborted }) => aborted)).toHaveLength(1)
  await expect.poll(async () => (await run.status()).waitsFor, { timeout: 10_000 }).toHaveLength(2)
  await run.cancel()
  await expect.poll(() => hanging.filter(({ aborted }) => aborted), { timeout: 10_000 }).toHaveLength(3)
})

it("passes an effect to another voter within seconds if its runner is down", async () => {
  await dev.hosts[2]?.drain()
  const run = await client.actor(Plan, "a").spread("count")
  const results = await run.result({ signal: AbortSignal.timeout(15_000) })
  expect(results.toSorted()).toEqual(["attempt 1", "attempt 1", "attempt 2"])
})
