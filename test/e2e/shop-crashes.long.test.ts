import { type Connection, openConnection } from "@lockstep/nats"
import { changeOutbox, linkGroups } from "@lockstep/operator"
import type { Client, RunHandle } from "lockstep"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { Order } from "../../samples/07-shop/src/checkout.ts"
import { Payment } from "../../samples/07-shop/src/payment.ts"
import { ProviderStub } from "../../samples/07-shop/src/provider-stub.ts"
import { Stock } from "../../samples/07-shop/src/stock.ts"
import { Wallet } from "../../samples/07-shop/src/wallet.ts"
import { ProcessGroup } from "../groups/processes.ts"

const GROUPS = ["shop", "bank", "payments"]
const POLL = { timeout: 60_000, interval: 20 }
const PRICE_CENTS = 2400

const stack = new AsyncDisposableStack()
/** Every request that the provider has received. */
const requests: Array<{ readonly replica: string; readonly action: string; readonly id: string }> = []
/** The provider executes the first request for each of these actions, and never answers it. */
const unanswered = new Set<string>()
let provider: ProviderStub
let group: ProcessGroup
let client: Client
let operator: Connection

beforeAll(async () => {
  provider = stack.use(await ProviderStub.start())
  provider.beforeAnswer = ({ path, id }) => {
    const [, replica = "", action = ""] = path.split("/")
    requests.push({ replica, action, id })
    return unanswered.delete(action) ? new Promise(() => {}) : undefined
  }
  group = stack.use(
    await ProcessGroup.start({
      module: new URL("../../samples/07-shop/dist/actors.js", import.meta.url),
      disks: true,
      settings: { groups: GROUPS.join(), accept: "unverified-callers" },
      each: (replica) => ({ env: { PROVIDER_URL: `${provider.url}/${replica}` } }),
    }),
  )
  await linkGroups({ servers: group.servers, groups: GROUPS })
  operator = stack.use(await openConnection({ servers: group.servers, name: "test" }))
  client = stack.use(await group.connect())
  await client.actor(Stock, "teapot").restock(5, PRICE_CENTS)
  await client.actor(Payment, "ada").topUp(3000)
  await client.actor(Payment, "ben").topUp(1000)
  await vi.waitFor(async () => expect(await books()).toMatchObject({ ada: 3000, ben: 1000 }), POLL)
  requests.length = 0
}, 120_000)

afterAll(() => stack.disposeAsync())

// Paused channels and unanswered requests stop a run between two steps. Steps within the order's own partition
// execute in the log entry of the step before them, so no crash can come between these. The tests build on each other.
describe("the shop's checkout, in replica processes", { timeout: 240_000 }, () => {
  it("completes although a replica is killed after each step, and everything while it waits", async () => {
    const order = client.actor(Order, "order-1")
    await setPaused("bank", true)
    const run = await order.checkout("ada", { teapot: 2 }, 3600)
    await expect.poll(() => stepsOf(run), POLL).toEqual(['call shop/Wallet("ada").charge'])
    expect(await books()).toMatchObject({ available: 3, ada: 3000 })
    await crash("r0")

    await setPaused("shop", true)
    await setPaused("bank", false)
    await expect.poll(books, POLL).toMatchObject({ ada: 0 })
    await crash("r1")
    expect(await stepsOf(run)).toEqual(['call shop/Wallet("ada").charge']) // the reply is still on its way

    await setPaused("shop", false)
    await expect.poll(() => stepsOf(run), POLL).toEqual(["until"])
    const waiting = await run.status()
    await crash("r2")
    await crashEverything()
    expect(await run.status()).toEqual(waiting)

    unanswered.add("charges").add("mails")
    await order.confirm()
    const runner = await replicaOfRequest("charges", 0)
    await group.replica(runner).kill()
    expect(await replicaOfRequest("charges", 1)).not.toBe(runner)
    await group.replica(runner).start()
    await crash(await replicaOfRequest("mails", 0))
    expect(await run.result()).toEqual({ walletCents: 3000, cardCents: 1800 })
    await crash("r0")
    expect(await client.run(run.id).status()).toMatchObject({ state: "completed" })

    expect(await books()).toEqual({ available: 3, sold: 2, ada: 0, ben: 1000 })
    expect(provider.charges.filter(({ reference }) => reference === run.id)).toHaveLength(1)
    expect(provider.mails).toEqual(["ada"])
    expect(new Set(requests.map(({ id }) => id)).size).toBe(2)
    for (const action of ["charges", "mails"]) expectRepeatedUnderOneId(action)
    await expectConservation()
  })

  it("undoes its steps after a declined card, although a replica is killed meanwhile", async () => {
    const order = client.actor(Order, "order-2")
    const run = await order.checkout("ben", { teapot: 3 }, 3600)
    await expect.poll(() => stepsOf(run), POLL).toEqual(["until"])
    expect(await books()).toEqual({ available: 0, sold: 2, ada: 0, ben: 0 })

    await setPaused("bank", true)
    await order.confirm()
    await expect.poll(() => stepsOf(run), POLL).toEqual(['call shop/Wallet("ben").credit'])
    await crash("r1")
    expect(await run.status()).toMatchObject({ state: "compensating" })
    await setPaused("bank", false)

    await expect(run.result()).rejects.toMatchObject({ code: "CardDeclined" })
    expect(await order.getStatus()).toBe("undone")
    expect(await books()).toEqual({ available: 3, sold: 2, ada: 0, ben: 1000 })
    expect([...provider.refunds]).toEqual([run.id])
    await expectConservation()
  })
})

async function books(): Promise<Record<"available" | "sold" | "ada" | "ben", number>> {
  const [count, ada, ben] = await Promise.all([
    client.actor(Stock, "teapot").count(),
    client.actor(Wallet, "ada").balance(),
    client.actor(Wallet, "ben").balance(),
  ])
  return { ...count, ada, ben }
}

/** Each teapot is available or sold. Each cent from a card is in a wallet, or has paid for a teapot. */
async function expectConservation(): Promise<void> {
  const { available, sold, ada, ben } = await books()
  const kept = provider.charges.filter(({ reference }) => !provider.refunds.has(reference))
  expect(available + sold).toBe(5)
  expect(kept.reduce((sum, { cents }) => sum + cents, 0)).toBe(ada + ben + sold * PRICE_CENTS)
}

function expectRepeatedUnderOneId(action: string): void {
  const attempts = requestsFor(action)
  expect(attempts.length).toBeGreaterThanOrEqual(2)
  expect(new Set(attempts.map(({ id }) => id)).size).toBe(1)
}

function requestsFor(action: string): typeof requests {
  return requests.filter((request) => request.action === action)
}

async function stepsOf(run: RunHandle): Promise<ReadonlyArray<string>> {
  const { waitsFor } = await run.status()
  return waitsFor.map(({ kind, target }) => `${kind} ${target}`.trim())
}

/** A paused group receives nothing from other groups. */
async function setPaused(name: string, isPaused: boolean): Promise<void> {
  await changeOutbox(operator, { group: name, change: { _tag: "Pause", isPaused } })
}

async function crash(name: string): Promise<void> {
  await group.replica(name).kill()
  await group.replica(name).start()
}

async function crashEverything(): Promise<void> {
  await Promise.all([group.server.kill(), ...group.replicas.map((replica) => replica.kill())])
  await group.server.restart()
  await Promise.all(group.replicas.map((replica) => replica.start()))
}

/** Waits for a request to the provider, and returns the replica that has sent it. */
function replicaOfRequest(action: string, index: number): Promise<string> {
  return vi.waitUntil(() => requestsFor(action)[index]?.replica, POLL)
}
