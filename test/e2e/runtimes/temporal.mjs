import { createInMemoryClient } from "lockstep/testing"
import { Till } from "./actors.mjs"

const nowMs = Date.parse("2030-03-10T02:30Z") // New York's clocks skip 02:30 on this day
await using client = createInMemoryClient([Till], { clock: () => nowMs })
const till = client.actor(Till, "a")
const [command, workflow] = [await till.times(), await (await till.later(null)).result()]
const outside = new Date(nowMs).toTemporalInstant().toLocaleString()
process.stdout.write(JSON.stringify({ command, workflow, outside }))
