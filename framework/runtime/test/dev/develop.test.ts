import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { afterEach, beforeAll, afterAll, expect, it, vi } from "vitest"
import { type Client, connect } from "../../src/index.ts"
import { develop, type Development } from "../../../lockstep/src/develop/development.ts"

@Replicated({ name: "Ticket", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
class Ticket {
  untilMs = 0

  @Command()
  reserve(context: ActorContext): boolean {
    if (context.now < this.untilMs) return false
    this.untilMs = context.now + 600_000
    return true
  }

  @Command()
  sell(): never {
    throw new Error("no seats left")
  }
}

let group: Development
let client: Client
beforeAll(async () => {
  group = await develop([Ticket])
  client = await connect({ servers: group.servers })
}, 60_000)
afterAll(async () => {
  await client.close()
  await group.close()
})
afterEach(() => void vi.restoreAllMocks())

it("`advance()` moves the clock of all replicas", async () => {
  const ticket = client.actor(Ticket, "12a")
  expect([await ticket.reserve(), await ticket.reserve()]).toEqual([true, false])
  group.advance(599_000)
  expect(await ticket.reserve()).toBe(false)
  group.advance(2000)
  expect([await ticket.reserve(), await ticket.reserve()]).toEqual([true, false])
  expect(client.counts.dissents.size).toBe(0)
  expect(() => group.advance(-1)).toThrow(TypeError)
})

it("an unexpected exception in an actor is printed once, with its message", async () => {
  const told = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  await expect(client.actor(Ticket, "12b").sell()).rejects.toThrow(/failed: Error/)
  await vi.waitFor(() => expect(told).toHaveBeenCalled(), 10_000)
  expect(told.mock.calls.map(([text]) => String(text).split("\n")[0])).toEqual([
    expect.stringMatching(/^Ticket\/sell threw at entry \d+: Error: no seats left$/),
  ])
})
