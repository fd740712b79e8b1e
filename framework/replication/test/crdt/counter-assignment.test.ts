import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { crdtFieldsAdapter } from "../../src/crdt/index.ts"
import { exportedFieldsOf } from "../../src/crdt/readable-fields.ts"
import { Garden } from "./garden.ts"
import { type Made, Peer } from "./group.ts"

const gardener = (name: string): Peer<Garden> => new Peer(name, crdtFieldsAdapter, Garden)
const totalsOf = ({ actor }: Peer<Garden>) => [actor.counter.value, actor.counters.at("k").value]

/** Each action changes a counter field and a counter in a map alike. */
const ACTIONS = {
  add: (peer: Peer<Garden>, amount: number) =>
    peer.run(({ counter, counters }) => [counter, counters.at("k")].forEach((one) => one.add(amount))),
  assign: (peer: Peer<Garden>, total: number) =>
    peer.run((garden) =>
      crdtFieldsAdapter.merge?.(garden, { counter: total, counters: { k: total } }, { overwrite: true }),
    ),
  delete: (peer: Peer<Garden>) => peer.delete(),
}

interface Step {
  readonly action: keyof typeof ACTIONS
  readonly amount: number
  readonly made: Made
}

/** The writes that no assignment or deletion saw: all increments, and the last writer's assignment. */
function expectedTotal(known: ReadonlyArray<Step>): number {
  const live = known.filter(
    (one) => !known.some((by) => by.action !== "add" && by.made.after.has(one.made.dot)),
  )
  const { add = [], assign = [] } = Object.groupBy(live, ({ action }) => action)
  const winner = assign.toSorted((a, b) => a.made.dot.writer.localeCompare(b.made.dot.writer)).slice(-1)
  return [...add, ...winner].reduce((sum, { amount }) => sum + amount, 0)
}

/** Returns a replica that has merged two concurrent assignments of 5, and one later increment. */
function assignedTwice(): Peer<Garden> {
  const [a, b] = [gardener("a"), gardener("b")]
  b.hear(ACTIONS.add(a, 100))
  for (const peer of [a, b]) ACTIONS.assign(peer, 5)
  ACTIONS.add(a, 1)
  a.join(b)
  return a
}

describe("an imported counter", () => {
  it("counts concurrent assignments once, also after pruning and a seal", () => {
    const a = assignedTwice()
    expect(totalsOf(a)).toEqual([6, 6])
    a.document.prune(a.seen)
    a.record(a.document.sealChanges(a.seen))
    expect(totalsOf(a)).toEqual([6, 6])
    expect([a.actor.counters.keys, a.actor.counters.size]).toEqual([["k"], 1])
    expect(Object.fromEntries(exportedFieldsOf(a.document))).toEqual({
      counter: 6,
      counters: new Map([["k", 6]]),
    })
  })

  it("leaves nothing in a map that removes its key", () => {
    const a = assignedTwice()
    a.run(({ counters }) => counters.remove("k"))
    expect(exportedFieldsOf(a.document)).toEqual([["counter", 6]])
    ACTIONS.add(a, 1)
    expect(totalsOf(a)).toEqual([7, 1])
  })

  it("has the total of its model in random histories, and converges", async () => {
    const actions = fc.constantFrom("add", "assign", "delete", "join", "hear")
    const steps = fc.array(fc.tuple(actions, fc.nat(2), fc.nat(2), fc.integer({ min: -3, max: 9 })), {
      minLength: 20,
    })
    const holds = fc.property(steps, (all) => {
      const peers = ["a", "b", "c"].map(gardener)
      const history: Array<Step> = []
      for (const [action, at, from, amount] of all) {
        const [peer, other] = [peers[at], peers[from]] as [Peer<Garden>, Peer<Garden>]
        if (action === "join") peer.join(other)
        else if (action === "hear") history.forEach(({ made }) => other.seen.has(made.dot) && peer.hear(made))
        else {
          const made = ACTIONS[action](peer, amount)
          if (made !== undefined) history.push({ action, amount, made })
        }
        const total = expectedTotal(history.filter(({ made }) => peer.seen.has(made.dot)))
        expect(totalsOf(peer)).toEqual([total, total])
      }
      for (const peer of peers) for (const { made } of history) peer.hear(made)
      expect(new Set(peers.map(({ row }) => row.toString("hex"))).size).toBe(1)
    })
    await fc.assert(holds)
  })

  it("pins its bytes", () => {
    const a = gardener("a")
    const operations = Buffer.from(ACTIONS.assign(a, 5)?.operations ?? [])
    expect([operations, a.row].map((bytes) => bytes.toString("hex"))).toMatchInlineSnapshot(`
      [
        "02140002100b07636f756e7465720705150b07636f756e7465720705140b08636f756e7465727302100b016b0705150b016b0705",
        "02040002000b07636f756e746572010103617e6101000705050b07636f756e74657201000705040b08636f756e7465727302000b016b0100000705050b016b01000705",
      ]
    `)
  })
})
