import { connect } from "lockstep"
import { developSites } from "lockstep/develop"
import { Cart, OverwrittenCart } from "./cart.ts"
import { type Row, print } from "./report.ts"
import { SHOPPERS } from "./shoppers.ts"

// Three sites, each with its own nats-server, replica and shopper.
await using sites = await developSites([Cart, OverwrittenCart])
await using clients = new AsyncDisposableStack()
const shoppers = await Promise.all(
  SHOPPERS.map(async (shopper, i) => {
    const client = clients.use(await connect({ servers: sites.servers[i] ?? "" }))
    const [cart, overwritten] = [client.actor(Cart, "party"), client.actor(OverwrittenCart, "party")]
    return { shopper, client, cart, overwritten }
  }),
)
const [first] = shoppers
if (first === undefined) throw new Error("SHOPPERS is empty.")

for (const cart of [first.cart, first.overwritten]) {
  await cart.add("tea", 1)
  await cart.add("candle", 4)
}
await first.client.converged()
const before = { label: "All sites see", cart: await first.cart.items() }

sites.cut()
const partitioned: Array<Row> = []
let longestMs = 0
for (const { shopper, cart, overwritten } of shoppers) {
  const startMs = performance.now()
  await shopper.shop(cart)
  longestMs = Math.max(longestMs, performance.now() - startMs)
  await shopper.shop(overwritten)
  partitioned.push({ label: `${shopper.site} ${shopper.does}`, cart: await cart.items() })
}

sites.join()
for (const { client } of shoppers) await client.converged()
const joined = { label: "All sites see", cart: await first.cart.items() }
const overwritten = { label: "With last-write-wins", cart: await first.overwritten.items() }
process.stdout.write(print({ before, partitioned, longestMs, joined, overwritten }))
