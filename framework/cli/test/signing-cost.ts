// Measures the cost of signatures: a caller and three voting replicas in this process, one server with TLS.
// Reports CPU time, which is less sensitive to machine load.
//   npx node --conditions=@lockstep/source --import ./infra/scripts/ts-hooks.mjs \
//     framework/cli/test/signing-cost.ts
import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { createGroup } from "lockstep/admin"
import { REPLICAS, startClosed } from "./closed.ts"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

const BATCHES = 500
const log = { copies: 1, maxBytes: 2 ** 30, maxEntryBytes: 2 ** 20 } as const

// The first two runs are warm-up.
for (const signed of [false, true, false, true, false, true]) {
  await using stack = new AsyncDisposableStack()
  const { as } = stack.use(await startClosed())
  await createGroup({ ...as("operator"), replicas: REPLICAS, log, signed, environment: "development" })
  for (const replica of REPLICAS)
    stack.use(await host({ ...as(`replica-${replica}`), replica, actors: [Counter], determinism: "guarded" }))
  const counter = stack.use(await connect(as("caller-shop"))).actor(Counter, "a")
  for (const length of [1, 256]) {
    const before = process.cpuUsage()
    for (let i = 0; i < BATCHES; i++) await Promise.all(Array.from({ length }, () => counter.add()))
    const { user, system } = process.cpuUsage(before)
    const each = ((user + system) / BATCHES / length).toFixed(1)
    process.stdout.write(`${signed ? "signed" : "unsigned"}, ${length} at once: ${each} µs a call\n`)
  }
}
