import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { crdtFieldsAdapter } from "../../src/crdt/index.ts"
import { Garden } from "./garden.ts"
import { Peer } from "./group.ts"

// Each test reproduces a bug reported in another system.

type Replica = Peer<Garden>

const group = (): readonly [Replica, Replica, Replica] => [replica("a"), replica("b"), replica("c")]
const replica = (name: string, life?: string): Replica => new Peer(name, crdtFieldsAdapter, Garden, life)
const put = (garden: Garden): void => garden.sets.at("x").add("y")
const remove = (garden: Garden): void => garden.sets.remove("x")

/** Merges every replica with every other until all converge. */
function mergeAll(...replicas: ReadonlyArray<Replica>): void {
  for (const one of [...replicas, ...replicas])
    for (const other of replicas) if (other !== one) one.join(other)
  expect(new Set(replicas.map(({ row }) => row.toString("hex"))).size).toBe(1)
}

describe("a removed value", () => {
  it("stays removed when a replica that missed the removal repairs the other two (scylladb #15243)", () => {
    const [a, b, c] = group()
    const made = a.run(put)
    b.hear(made)
    c.hear(made)
    b.hear(a.run(remove))
    expect([a.document.isEmpty, b.document.isEmpty, c.document.isEmpty]).toEqual([true, true, false])
    mergeAll(a, b, c)
    expect(c.document.isEmpty).toBe(true)
  })

  it("stays removed when an old state or its original record arrives again (scylladb #23712)", () => {
    const [a, b, c] = group()
    const made = a.run(put)
    b.hear(made)
    c.join(b)
    b.hear(a.run(remove))
    b.hear(made)
    b.join(c)
    expect(b.document.isEmpty).toBe(true)
  })

  it("can be added again, and a late copy of the removal does not remove it (riak_kv #1094)", () => {
    const [a, b, c] = group()
    a.run(put)
    a.run(remove)
    c.join(a)
    b.join(a)
    b.run(put)
    b.join(c)
    mergeAll(a, b, c)
    expect(a.actor.sets.get("x")?.values).toEqual(["y"])
  })

  it("stays removed when a replica returns after a long absence", () => {
    const [a, b, c] = group()
    a.run((garden) => ["x", "y", "z"].forEach((key) => garden.counters.at(key).add(1)))
    b.join(a)
    c.join(a)
    for (let day = 0; day < 100; day++) {
      b.hear(a.run((garden) => garden.counters.at("x").add(1)))
      a.hear(b.run((garden) => garden.counters.remove(day % 2 === 0 ? "x" : "y")))
    }
    c.run((garden) => garden.counters.at("z").add(1))
    mergeAll(a, b, c)
    expect(a.actor.counters.keys).toEqual(["x", "z"])
    expect(a.actor.counters.at("z").value).toBe(2)
  })

  it("is gone once each of its concurrent additions is removed, in any merge order (riak_dt #82)", () => {
    const add = (garden: Garden): void => garden.set.add("x")
    const drop = (garden: Garden): void => garden.set.remove("x")
    for (const order of [
      [0, 1, 2],
      [0, 2, 1],
      [1, 0, 2],
      [1, 2, 0],
      [2, 0, 1],
      [2, 1, 0],
    ]) {
      const [a, b, c] = group()
      const [first, second] = [a.run(add), b.run(add)]
      c.hear(first)
      c.run(drop)
      a.hear(second)
      a.run(drop)
      b.run(drop)
      const all = [a, b, c]
      const last = replica("d")
      for (const index of order) last.join(all[index] ?? a)
      expect(last.document.isEmpty).toBe(true)
      mergeAll(a, b, c)
    }
  })
})

describe("an addition", () => {
  it("counts after a crash lost earlier ones, because the replica uses a new writer id (scylladb #2169)", () => {
    const [a, b] = group()
    for (let i = 0; i < 3; i++) b.hear(a.run((garden) => garden.counter.add(1)))
    const after = replica("a", "b")
    b.hear(after.run((garden) => garden.counter.add(1)))
    after.join(b)
    expect([after.actor.counter.value, b.actor.counter.value]).toEqual([4, 4])
  })

  it("is never lost among many rapid additions on two replicas (delta_crdt_ex #45)", () => {
    const [a, b] = group()
    const count = runs(100_000, 5000)
    for (let batch = 0; batch < 10; batch++) {
      b.hear(
        a.run((garden) => {
          for (let i = 0; i < count / 10; i++) garden.set.add(`${batch}/${i}`)
        }),
      )
      a.hear(b.run((garden) => garden.set.add(`neighbour ${batch}`)))
    }
    expect(b.actor.set.size).toBe(count + 10)
    expect(b.row.equals(a.row)).toBe(true)
  })

  it("reaches a third replica through the second while the first is down (akka-projection #1069)", () => {
    const [a, b, c] = group()
    b.hear(a.run(put))
    c.join(b)
    expect(c.actor.sets.get("x")?.values).toEqual(["y"])
  })
})
