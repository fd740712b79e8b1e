import { readdirSync, readFileSync } from "node:fs"
import { setTimeout as sleep } from "node:timers/promises"
import { type Client, connect } from "lockstep"
import { afterAll, beforeAll, expect, it } from "vitest"
import { operatorConnectionOptionsOf } from "../../framework/cli/src/keys/operator.ts"
import { readManifest } from "../../framework/cli/src/manifest/read.ts"
import { Deployed } from "../../framework/cli/test/deployed.ts"
import { writeManifest } from "../../framework/cli/test/supervisor.ts"
import { survey } from "../../framework/operator/src/readers/status/survey.ts"
import { Order } from "../../samples/07-shop/src/checkout.ts"
import { Payment } from "../../samples/07-shop/src/payment.ts"
import { ProviderStub } from "../../samples/07-shop/src/provider-stub.ts"
import { Sales } from "../../samples/07-shop/src/sales.ts"
import { Stock } from "../../samples/07-shop/src/stock.ts"
import { Wallet } from "../../samples/07-shop/src/wallet.ts"

const SLOW = { timeout: 120_000, interval: 100 }
const [PIECES, PRICE_CENTS] = [1000, 700]
const [SHOPPERS, PRODUCTS] = [names("shopper", 8), names("product", 6)]
const POOL = [0, 1, 2, 3].map((i) => ({ name: `r${i}`, host: `127.0.0.${i + 1}`, zone: "abcd"[i] }))
const SAMPLE = new URL("../../samples/07-shop/dist/", import.meta.url)

const stack = new AsyncDisposableStack()
const provider = stack.use(await ProviderStub.start())
const shop = stack.use(new Deployed('export { actors } from "./shop/actors.js"'))
const { project, supervisor } = shop
const sales = stack.use(new Sales(project.path("sales.sqlite")))
/** The orders, with the results of their checkouts. */
const orders = new Map<string, Promise<unknown>>()
let manifest: object
let client: Client

beforeAll(async () => {
  for (const name of readdirSync(SAMPLE).filter((one) => one.endsWith(".js")))
    project.write(`shop/${name}`, readFileSync(new URL(name, SAMPLE)))
  const links = [
    ["shop", "bank"],
    ["payments", "bank"],
  ]
  manifest = await shop.render({
    group: "shop",
    replicas: POOL,
    env: { PROVIDER_URL: provider.url },
    links,
    groups: groupsWith(1, 1),
  })
  supervisor.start()
  await shop.succeed("apply")
  client = stack.use(await connectCaller())
  for (const product of PRODUCTS) await client.actor(Stock, product).restock(PIECES, PRICE_CENTS)
}, 240_000)

afterAll(() => stack.disposeAsync())

// The tests build on each other.
it("a split that one group cannot make is refused before any group changes", async () => {
  await writeManifest(project, {
    ...manifest,
    groups: { ...groupsWith(4, 4), carts: { partitions: 4, replicas: ["r0", "r1", "r2"] } },
  })
  expect(await project.run("apply")).toMatchObject({
    code: 3,
    stdout: "",
    stderr: expect.stringContaining("runs the mode multi-master, which cannot split"),
  })
  await writeManifest(project, manifest)
  await shop.succeed("backup", "empty.backup")
}, 120_000)

it("the signed shop goes from 1 to 4 to 16 partitions under load, while processes are killed", async () => {
  await using _ = feedReadModel(client)
  await using load = startLoad()
  await expect.poll(() => orders.size, SLOW).toBeGreaterThan(5)

  await shop.render({ ...manifest, groups: groupsWith(4, 2) })
  expect(await project.run("apply")).toMatchObject({
    code: 3,
    stderr: expect.stringMatching(/Nothing was changed.*\n.*reload the servers/),
  })
  supervisor.reload()
  expect(await project.run("apply", "--dry-run")).toMatchObject({
    stdout: expect.stringContaining("shop: split 1 partition into 4\n"),
    stderr: expect.stringMatching(/Group shop must split\. Calls .* wait about \d/),
  })
  using killed = project.start("apply")
  await printed(killed, "Dividing the partitions")
  killed.child.kill("SIGKILL")
  supervisor.process("replica-r0").kill("SIGKILL")
  expect((await project.run("doctor")).stdout).toMatch(
    /split of group \w+ into 4 partitions has not finished/,
  )
  expect(await project.run("backup", "mixed.backup")).toMatchObject({ code: 3 })
  await expect.poll(async () => (await statusOf("shop")).silent, SLOW).toEqual([])
  await shop.succeed("apply")

  manifest = await shop.render({ ...manifest, groups: groupsWith(16, 4) })
  supervisor.reload()
  using second = project.start("apply")
  await printed(second, "Holding the messages")
  supervisor.process("server-n1").kill("SIGKILL")
  await printed(second, "Starting the new partitions")
  supervisor.process("replica-r1").kill("SIGKILL")
  await second.ended
  await shop.succeed("apply")
  expect((await statusOf("shop")).rosters).toHaveLength(16)
  const wallets = (await statusOf("bank")).rosters.flatMap(({ voters }) => voters)
  expect(POOL.map(({ name }) => wallets.filter((voter) => voter === name).length)).toEqual([3, 3, 3, 3])

  await load.stop()
  expect(load.failures).toEqual([])
  const paid = (await Promise.all(orders.values())).filter((result) => result === "paid").length
  await expect.poll(books, SLOW).toEqual({ pieces: PIECES * PRODUCTS.length, sold: paid, missingCents: 0 })
  const tally = (status: "placed" | "paid" | "undone") =>
    SHOPPERS.reduce((sum, shopper) => sum + sales.tallyOf(shopper, status).count, 0)
  await expect
    .poll(() => [tally("placed"), tally("paid"), tally("undone")], SLOW)
    .toEqual([orders.size, paid, orders.size - paid])
  expect(paid).toBeGreaterThan(5)
  expect(await orderKeysOf(client)).toEqual([...orders.keys()].toSorted())
}, 900_000)

it("a backup from before the splits is restored with one partition, and apply splits it again", async () => {
  expect(await shop.succeed("restore", "empty.backup", "--replace")).toContain("with 1 partition")
  expect(await shop.succeed("apply")).toContain("shop: split 1 partition into 16\n")
  await using late = await connectCaller()
  for (const product of PRODUCTS)
    expect(await late.actor(Stock, product).count()).toEqual({ available: PIECES, sold: 0 })
  expect(await orderKeysOf(late)).toEqual([])
}, 600_000)

function names(prefix: string, count: number): Array<string> {
  return Array.from({ length: count }, (_, i) => `${prefix}-${i}`)
}

/** The wallets are placed on the whole pool, and the other groups run on three of its replicas. */
function groupsWith(orderPartitions: number, partitions: number) {
  const replicas = ["r0", "r1", "r2"]
  return {
    shop: { partitions: orderPartitions, replicas },
    bank: { partitions, voters: 3 },
    payments: { partitions, replicas },
    carts: { replicas },
  }
}

function operator() {
  return operatorConnectionOptionsOf(readManifest(project.path("lockstep.yaml")))
}

function statusOf(group: string) {
  return survey({ ...operator(), group })
}

function connectCaller(): Promise<Client> {
  const keyFile = project.path("keys/caller-shop.key")
  return connect({ ...operator(), keyFile, group: "shop", limits: { deadlineMs: 120_000 } })
}

async function orderKeysOf(reader: Client): Promise<Array<string>> {
  const keys: Array<string> = []
  for await (const key of reader.keys(Order)) keys.push(key)
  return keys.toSorted()
}

/** Resolves once the command has printed the text, or has ended. */
async function printed({ child, output, ended }: ReturnType<typeof project.start>, text: string) {
  const { promise, resolve } = Promise.withResolvers<void>()
  child.stderr.on("data", () => output.stderr.includes(text) && resolve())
  if (!output.stderr.includes(text)) await Promise.race([promise, ended])
  expect(output.stderr).toContain(text)
}

/** Feeds the read model, as the sample's projector does. */
function feedReadModel(reader: Client) {
  const over = new AbortController()
  const reading = (async () => {
    for await (const { event, cursor } of reader.events(Order, { after: "oldest", signal: over.signal }))
      sales.add(event, cursor)
  })().catch((error: unknown) => void (over.signal.aborted || Promise.reject(error)))
  return { [Symbol.asyncDispose]: () => (over.abort(), reading) }
}

/** Tops up wallets and places orders. Every third shopper leaves, and the others confirm a few seconds later. */
function startLoad() {
  const [failures, over]: [Array<string>, AbortController] = [[], new AbortController()]
  const note = (error: unknown) => void failures.push(String(error))
  const loop = async (step: (index: number, shopper: string) => Promise<unknown>) => {
    for (let i = 0; !over.signal.aborted; i++, await sleep(1000))
      await step(i, SHOPPERS[i % SHOPPERS.length] ?? "").catch(note)
  }
  const buy = async (index: number, shopper: string) => {
    const order = client.actor(Order, `order-${index}`)
    const leaves = index % 3 === 0
    const run = await order.checkout(
      shopper,
      { [`product-${index % PRODUCTS.length}`]: 1 },
      leaves ? 5 : 3600,
    )
    const end = async () => {
      if (!leaves) {
        do await sleep(3000)
        while ((await order.getStatus()) !== "held")
        await order.confirm()
      }
      return await run.result().then(
        () => "paid",
        (error) => (error.name === "ActorError" ? "undone" : Promise.reject(error)),
      )
    }
    orders.set(`order-${index}`, end().catch(note))
  }
  const loops = Promise.all([
    loop(buy),
    // A killed primary leaves the outcome of its calls unknown, until the caller retries.
    loop((_, shopper) =>
      client
        .actor(Payment, shopper)
        .topUp(300)
        .catch((error) => client.retry(error)),
    ),
  ])
  const stop = async () => {
    over.abort()
    await loops
  }
  return { failures, stop, [Symbol.asyncDispose]: stop }
}

/** Each cent from a card is in a wallet, or has paid for a piece. */
async function books() {
  const counts = await Promise.all(PRODUCTS.map((product) => client.actor(Stock, product).count()))
  const balances = await Promise.all(SHOPPERS.map((shopper) => client.actor(Wallet, shopper).balance()))
  const charges = provider.charges.filter(({ reference }) => !provider.refunds.has(reference))
  const sum = (values: ReadonlyArray<number>) => values.reduce((a, b) => a + b, 0)
  const sold = sum(counts.map((count) => count.sold))
  return {
    pieces: sold + sum(counts.map(({ available }) => available)),
    sold,
    missingCents: sum(charges.map(({ cents }) => cents)) - sum(balances) - sold * PRICE_CENTS,
  }
}
