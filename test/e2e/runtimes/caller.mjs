import { connect } from "lockstep"
import { Till, TooLittle } from "./actors.mjs"

const client = await connect({ servers: process.argv[2], limits: { deadlineMs: 30_000 } })
const till = client.actor(Till, "a")
const echoed = await till.echo(new Map([[1n, [new Date(5), "é".repeat(50_000)]]]))
const [date, text] = echoed.get(1n)
const isRefused = await till.refuse().catch((error) => error instanceof TooLittle)
process.stdout.write(
  JSON.stringify([date.getTime(), text.length, isRefused, await (await till.later("done")).result()]),
)
await client.close()
