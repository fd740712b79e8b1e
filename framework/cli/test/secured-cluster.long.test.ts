import { Command, connect, host, Replicated, stateMachine } from "lockstep"
import { createGroup } from "lockstep/admin"
import { describe, expect, it } from "vitest"
import { REPLICAS, startClosed } from "./closed.ts"

@Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Counter {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

describe("three servers with keys and TLS", () => {
  it.each(["127.0.0.1", "localhost"])(
    "host a group at %s whose replicas have every permission they need",
    async (at) => {
      await using closed = await startClosed({ count: 3, host: at, partitions: 2 })
      const log = { copies: 3, maxBytes: 2 ** 26, maxEntryBytes: 2 ** 20 } as const
      await createGroup({ ...closed.as("operator"), replicas: REPLICAS, log, partitions: 2, signed: true })
      await using hosts = new AsyncDisposableStack()
      const events: Array<string> = []
      for (const replica of REPLICAS)
        hosts.use(
          await host({
            ...closed.as(`replica-${replica}`),
            replica,
            actors: [Counter],
            dataDir: closed.project.path(replica),
            onEvent: ({ event }) => void events.push(event),
          }),
        )
      await using client = await connect(closed.as("caller-shop"))
      expect(await client.actor(Counter, "a").add()).toBe(1)
      expect(events).not.toContain("forbidden")
    },
  )
})
