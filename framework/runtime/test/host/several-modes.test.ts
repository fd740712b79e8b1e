import { Command, connect, type Host, host, type HostEvent, Replicated, stateMachine } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { afterAll, beforeAll, describe, expect, it, vi } from "vitest"
import { Counter, Quick } from "../actors.ts"
import { caughtUp } from "../../../../test/groups/hosts.ts"

const replicas = ["r0", "r1", "r2"]
let server: Server
beforeAll(async () => {
  server = await startServer()
})
afterAll(() => server.stop())

/** A build of Counter that returns correct results from a corrupt state. */
@Replicated({ name: "test/Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class DamagedCounter {
  value = 1000

  @Command()
  add(amount: number): number {
    this.value += amount
    return this.value - 1000
  }
}

describe("a group whose classes have several modes", () => {
  // Damage each replica in turn: with a quorum of one, the first attestation would win.
  it.each(replicas)(
    "needs a quorum for the state, even if one class trusts a single replica: %s",
    async (damaged) => {
      const told: Array<string> = []
      await using stack = new AsyncDisposableStack()
      const hosts: Array<Host> = []
      for (const replica of replicas) {
        const onEvent = ({ event }: HostEvent) => event === "rejoining" && told.push(replica)
        const actors = [Quick, replica === damaged ? DamagedCounter : Counter]
        const create = { replicas, checkpointEveryBatches: 3 }
        const started = { servers: server.url, group: `damaged-${damaged}`, replica, actors, create, onEvent }
        hosts.push(stack.use(await host({ ...started, determinism: "guarded" })))
      }
      await caughtUp(hosts)
      await using client = await connect({ servers: server.url, group: `damaged-${damaged}` })
      for (let i = 1; i <= 30; i++) expect(await client.actor(Counter, "a").add(1)).toBe(i)
      await vi.waitFor(() => expect(told).toContain(damaged), { timeout: 60_000 })
      expect(new Set(told)).toEqual(new Set([damaged]))
    },
  )

  it("gives classes with different checkpoint storage their own groups", async () => {
    const checkpoints = { data: 2, parity: 1 }
    @Replicated({
      name: "test/Sharded",
      version: 1,
      mode: stateMachine({ faults: 1, faultModel: "byzantine", checkpoints }),
    })
    class Sharded {
      @Command()
      noop(): number {
        return 0
      }
    }
    await using mixed = await host({
      servers: server.url,
      replica: "r0",
      actors: [Counter, Sharded],
      create: { replicas },
    })
    expect(mixed.groups.map(({ group }) => group.group)).toEqual(["main", "main-state-machine"])
  })
})
