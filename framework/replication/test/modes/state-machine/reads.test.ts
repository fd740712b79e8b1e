import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError, ClientId, ReplicaId } from "@lockstep/core"
import { decode, encode } from "@lockstep/core/codec"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { ReadRequest } from "../../../src/modes/state-machine/read-request.ts"
import { byzantine, LyingCounter } from "../../counter.ts"
import { value } from "../../harness/call.ts"
import { Cluster } from "../../harness/cluster.ts"

const [r0, r1, r2] = [ReplicaId("r0"), ReplicaId("r1"), ReplicaId("r2")]
const crash = stateMachine({ faults: 1, faultModel: "crash" })

@Replicated({ name: "Shelf", version: 1, mode: byzantine })
class Shelf {
  items: Array<{ n: number }> = []

  @Command()
  add(count: number): void {
    for (let n = 0; n < count; n++) this.items.push({ n })
  }

  @Query()
  look(how: string, context: ActorContext): unknown {
    if (how === "writes") return this.items.push(this.items.pop()!)
    if (how === "reads the clock") return Date.now() === context.now
    if (how === "draws a number") return Math.random() < 1
    if (how === "scans a large actor") return this.items.filter(({ n }) => n < 3).length
    if (how === "refuses") throw new ActorError("No", this.items[0])
    return this.#last()
  }

  #last(): unknown {
    return this.items.at(-1)
  }
}

function reading(w: Cluster, added = 5): Cluster {
  w.client.reads = "eventual"
  w.call("add", "a", added)
  return w
}

/** Makes a read, and returns the voters that it was sent to. */
function askedFor(w: Cluster): ReadonlyArray<string> {
  w.client.issue("get", "a")
  w.client.flush()
  const asked = w.network.toReplica.map(({ to }) => to).toSorted()
  w.run()
  return asked
}

describe("an eventual read of a state machine", () => {
  it("needs no entry, and creates no actor", () => {
    const w = reading(new Cluster(byzantine, { actors: [Shelf] }), 30_000)
    expect(value(w.call("look", "a", ""))).toEqual({ n: 29_999 })
    expect(w.call("look", "a", "refuses").outcome).toMatchObject({ code: "No", data: { n: 0 } })
    expect(w.call("look", "new", "").outcome).toEqual({ _tag: "Returned" })
    expect([w.log.entries.length, w.replica(r0).status.actors]).toEqual([2, 1])
  })

  it.each([
    ["writes", 30_000],
    ["reads the clock", true],
    ["draws a number", true],
    ["scans a large actor", 3],
  ])("goes through the log if it %s, without the rest of its batch", (how, result) => {
    const w = reading(new Cluster(byzantine, { actors: [Shelf] }), 30_000)
    const calls = [w.client.issue("look", "a", how), w.call("look", "a", "")]
    expect(calls.map(value)).toEqual([result, { n: 29_999 }])
    expect(w.replica(r0).status.executed).toBe(2)
  })

  it("masks a liar", () => {
    const w = reading(new Cluster(byzantine))
    w.start(r0, { actors: [LyingCounter] })
    expect(value(w.call("get", "a"))).toBe(5)
    expect(w.log.entries).toHaveLength(2)
  })

  it("goes through the log if the only two replies are from different positions", () => {
    const w = reading(new Cluster(byzantine))
    w.stop(r2)
    w.put(Buffer.from("an entry"), "client.other")
    w.read(r0)
    const call = w.client.issue("get", "a")
    w.client.flush()
    while (w.network.toReplica.length > 0) w.ask()
    w.run([r0, r1])
    expect(call.settled).toBe(0)
    w.tick(20)
    w.run([r0, r1])
    expect([value(call), w.log.entries.length]).toEqual([5, 4])
  })

  it("asks only the voters that agreed first, and all of them again after a second", () => {
    const w = reading(new Cluster(byzantine))
    w.client.issue("get", "a")
    w.client.flush()
    w.network.toReplica.reverse()
    w.run()
    expect(askedFor(w)).toEqual([r1, r2])
    w.tick(1000)
    expect(askedFor(w)).toEqual([r0, r1, r2])
  })

  it.each([byzantine, crash])(
    "turns to the other voters within a tick if the fastest has stopped",
    (mode) => {
      const w = reading(new Cluster(mode))
      w.call("get", "a")
      w.stop(r0)
      const call = w.call("get", "a")
      expect(call.settled).toBe(0)
      w.tick(20)
      w.run()
      expect([value(call), w.log.entries.length]).toEqual([5, 2])
      expect(askedFor(w)).toEqual(w.names.slice(1))
    },
  )

  it("asks the other voter before the log if one of the two lies", () => {
    const w = reading(new Cluster(byzantine))
    w.call("get", "a")
    w.start(r0, { actors: [LyingCounter] })
    expect([value(w.call("get", "a")), w.log.entries.length]).toEqual([5, 2])
    expect(askedFor(w)).toEqual([r0, r1, r2])
  })

  it("waits at a replica that is behind the session token", () => {
    const w = reading(new Cluster(crash))
    w.client.issue("add", "a", 1)
    w.run([r0])
    w.renewClient(w.client.protocol.session)
    const call = w.client.issue("get", "a")
    w.client.flush()
    w.ask(1)
    expect(w.network.toClient).toEqual([])
    w.run([r1])
    expect([value(call), w.log.entries.length]).toEqual([6, 3])
  })

  it("goes through the log only once for a token from the future", () => {
    const w = reading(new Cluster(byzantine))
    w.renewClient(Uint8Array.of(100))
    const call = w.call("get", "a")
    w.advance(1000)
    expect([value(call), value(w.call("get", "a")), w.log.entries.length]).toEqual([5, 5, 4])
  })

  it("runs once at a voter, however often its request arrives", () => {
    const w = reading(new Cluster(byzantine))
    w.client.issue("get", "a")
    w.client.flush()
    const request = { _tag: "Message", bytes: w.network.toReplica[0]?.bytes ?? Buffer.of() } as const
    const first = w.step(r0, request)
    w.call("add", "a", 1)
    expect(w.step(r0, request)).toEqual(first)
    expect(first).toHaveLength(1)
  })

  it("stays out of the log while the voters are busy with earlier reads", () => {
    const w = reading(new Cluster(byzantine))
    const [first, second] = [5, 5].map((ms) => [w.client.issue("get", "a"), w.tick(ms)][0])
    w.tick(1)
    for (const _ of w.names) w.ask()
    for (const _ of w.names) w.vote()
    w.tick(6000)
    w.tick(4000)
    expect([first?.settled, second?.error?.name, w.network.toLog]).toEqual([1, "Overloaded", []])
  })

  it("is rejected if its batch names another client than its request", () => {
    const w = reading(new Cluster(byzantine))
    w.client.issue("get", "a")
    w.client.flush()
    const request = decode(ReadRequest, w.network.toReplica[0]?.bytes ?? Buffer.of())
    const bytes = encode(ReadRequest, { ...request, client: ClientId("signer") })
    expect(w.step(r0, { _tag: "Message", bytes })).toEqual([])
    expect(w.replica(r0).status.malformed).toBe(1)
  })
})
