import { describe, expect, it } from "vitest"
import { crdtFieldsAdapter, lastWriteWinsFieldsAdapter } from "../../src/crdt/index.ts"
import { Garden, picture } from "./garden.ts"
import { type Made, Peer } from "./group.ts"

const FRESH = picture(new Garden())
const gardener = (name: string): Peer<Garden> => new Peer(name, crdtFieldsAdapter, Garden)

function plant(garden: Garden, value: number): void {
  garden.counter.add(value)
  garden.flag.enable()
  garden.last.set(value)
  garden.several.set(value)
  garden.set.add(`secret ${value}`)
  garden.counters.at("secret").add(value)
}

describe("deleting a CRDT actor", () => {
  it("removes what the replica has seen, and keeps a concurrent write to each kind of field", () => {
    const [a, b] = [gardener("a"), gardener("b")]
    a.hear(b.run((garden) => plant(garden, 100)))
    const [deletion, write] = [a.delete(), b.run((garden) => plant(garden, 7))]
    expect(picture(a.actor)).toEqual(FRESH)
    expect(a.document.hasContent).toBe(false)
    expect(a.row.includes("secret")).toBe(false)
    a.hear(write)
    b.hear(deletion)
    expect(a.row).toEqual(b.row)
    const only = gardener("c")
    only.run((garden) => plant(garden, 7))
    expect(picture(a.actor)).toEqual(picture(only.actor))
  })

  it("drops the changes that the batch made before, and keeps those that it makes afterwards", () => {
    const a = gardener("a")
    a.run((garden) => plant(garden, 100))
    a.delete({ before: (garden) => plant(garden, 20), after: (garden) => garden.counter.add(3) })
    expect(picture(a.actor)).toEqual({ ...FRESH, counter: 3 })
  })

  it("drops a counter's sums with the seal, and goes on counting", () => {
    const [a, b] = [gardener("a"), gardener("b")]
    b.hear(a.run(({ counter }) => counter.add(100)))
    b.hear(a.delete())
    expect(a.document.hasDeletedSums).toBe(true)
    const [seal, increment] = [
      a.record(a.document.sealChanges(a.seen)),
      b.run(({ counter }) => counter.add(1)),
    ]
    a.hear(increment)
    b.hear(seal)
    expect([a.actor.counter.value, a.document.hasDeletedSums, a.row]).toEqual([1, false, b.row])
    a.delete()
    const other = gardener("a")
    other.run(({ counter }) => counter.add(55_555))
    other.delete()
    other.record(other.document.sealChanges(other.seen))
    expect(a.row).toEqual(other.row)
  })

  it("lets a concurrent assignment survive under last write wins, even an earlier one", () => {
    class Note {
      title = "none"
      body = "none"
    }
    const [a, b] = ["a", "b"].map((name) => new Peer(name, lastWriteWinsFieldsAdapter, Note)) as [
      Peer<Note>,
      Peer<Note>,
    ]
    b.hear(a.run((note) => Object.assign(note, { title: "secret", body: "secret" }), 10))
    const [write, deletion] = [b.run((note) => (note.title = "mine"), 20), a.delete({ wallMs: 30 })]
    expect(a.document.isEmpty).toBe(true)
    a.hear(write)
    b.hear(deletion)
    expect([a.actor.title, a.actor.body, a.row]).toEqual(["mine", "none", b.row])
  })

  it.each([1, 2, 3])(
    "counts exactly the increments that no deletion saw, in random histories of seed %i",
    (seed) => {
      let state = seed
      const random = (below: number): number => (state = (state * 48_271) % 2_147_483_647) % below
      const peers = ["a", "b", "c"].map(gardener)
      const history: Array<{ readonly made: Made; readonly amount: number | "delete" }> = []
      for (let step = 0; step < 300; step++) {
        const [peer, other] = [peers[random(3)], peers[random(3)]] as [Peer<Garden>, Peer<Garden>]
        const [choice, amount] = [random(10), random(19) - 9]
        const made =
          choice < 4 ? peer.run(({ counter }) => counter.add(amount)) : choice < 6 ? peer.delete() : undefined
        if (made !== undefined) history.push({ made, amount: choice < 4 ? amount : "delete" })
        if (choice === 6) peer.join(other)
        if (choice > 6) for (const one of history) if (other.seen.has(one.made.dot)) peer.hear(one.made)
        const known = history.filter((one) => peer.seen.has(one.made.dot))
        const live = known.filter(
          (one) => !known.some((by) => by.amount === "delete" && by.made.after.has(one.made.dot)),
        )
        expect(peer.actor.counter.value).toBe(live.reduce((sum, one) => sum + (Number(one.amount) || 0), 0))
      }
      for (const peer of peers) for (const { made } of history) peer.hear(made)
      expect(new Set(peers.map(({ row }) => row.toString("hex"))).size).toBe(1)
    },
  )

  it("pins the bytes of a deleted counter, before and after its seal", () => {
    const a = gardener("a")
    a.run(({ counter }) => counter.add(5))
    const deletion = Buffer.from(a.delete()?.operations ?? [])
    const [deleted, seal] = [a.row, a.document.sealChanges(a.seen)]
    a.record(seal)
    expect([deletion, deleted, seal, a.row].map((bytes) => bytes?.toString("hex"))).toMatchInlineSnapshot(`
      [
        "01140001130b07636f756e7465720f010f030b03617e6104010705",
        "02000b07636f756e746572010103617e6101010705040001030b07636f756e7465720101020f010f030b03617e6104010705",
        "01140001110b07636f756e746572",
        "01040001010b07636f756e746572010103617e6103",
      ]
    `)
  })
})
