import { connect } from "node:net"
import type { Mailing } from "../messaging-actors.ts"
import { add, type Context, restate, serve } from "./restate-sdk.ts"

// The Restate service for `messages`. It reports each handler that has run with one byte to the benchmark's port.
const arrivals = connect({ host: "127.0.0.1", port: Number(process.argv[3]), noDelay: true })
let unreported = 0

async function forward(context: Context, { keys, afterMs }: Mailing): Promise<number> {
  const message = { service: "Receiver", method: "receive", parameter: 1, inputSerde: restate.serde.json }
  for (const key of keys) context.genericSend({ ...message, key, ...(afterMs > 0 && { delay: afterMs }) })
  return keys.length
}

async function receive(context: Context, amount: number): Promise<number> {
  const value = await add(context, amount)
  if (unreported++ === 0) setImmediate(report)
  return value
}

function report(): void {
  arrivals.write(Buffer.alloc(unreported))
  unreported = 0
}

await serve([
  restate.object({ name: "Sender", handlers: { forward } }),
  restate.object({ name: "Receiver", handlers: { receive, add } }),
])
