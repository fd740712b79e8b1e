import { serve } from "@hono/node-server"
import { Hono } from "hono"

// The baseline of `gateway`: the same route on the same HTTP server, with counters in a Map. Prints its port.
const counters = new Map<string, number>()
const app = new Hono().post("/actors/bench/Counter/:key/add", async (context) => {
  const { amount } = await context.req.json<{ readonly amount: number }>()
  const key = context.req.param("key")
  const value = (counters.get(key) ?? 0) + amount
  counters.set(key, value)
  return context.json(value)
})
serve({ fetch: app.fetch, hostname: "127.0.0.1", port: 0 }, ({ port }) => process.stdout.write(`${port}\n`))
