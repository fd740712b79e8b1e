import { Command, connect, crdt, multiMaster, PNCounter, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, vi } from "vitest"
import { inMemory } from "../../../../test/telemetry/in-memory.ts"

@Replicated({ name: "test/Likes", version: 1, mode: multiMaster({ conflicts: crdt(), replicas: 3 }) })
class Likes {
  readonly count = new PNCounter()

  @Command()
  like(): void {
    this.count.add()
  }
}

const { named } = inMemory()

it("multi-master replication to each peer is a separate trace that links to the call", async () => {
  await using group = await develop([Likes])
  await using client = await connect({ servers: group.servers })
  await client.actor(Likes, "a").like()
  await vi.waitFor(() => expect(named("replicate")).toHaveLength(2), 10_000)
  const [executed, ...others] = named("process ask.main.0")
  expect(others).toEqual([])
  for (const span of named("replicate")) {
    expect(span.parentSpanContext).toBeUndefined()
    expect(span.links.map(({ context }) => context.spanId)).toEqual([executed?.spanContext().spanId])
  }
  const { "lockstep.replica": replica } = executed?.attributes ?? {}
  const peers = named("replicate").map(({ attributes }) => attributes["lockstep.peer"])
  expect([replica, ...peers].map(String).toSorted()).toEqual(["r0", "r1", "r2"])
})
