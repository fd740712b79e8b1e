import { connect } from "lockstep"
import { Order } from "./checkout.ts"
import { Sales } from "./sales.ts"

// Feeds the read model until it is killed. Arguments: the servers, and the database file.
const [servers = "", file = ""] = process.argv.slice(2)
await using client = await connect({ servers })
using sales = new Sales(file)
process.once("disconnect", () => process.exit(0))
for await (const { event, cursor } of client.events(Order, { after: sales.cursor ?? "oldest" }))
  sales.add(event, cursor)
