import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { compareHlcTimestamps, lastWriteWinsFieldsAdapter } from "../../src/crdt/index.ts"
import { type Made, Peer } from "./group.ts"

class Profile {
  name = 0
  age = 0
  tags: Record<string, number> = {}
}

const NAMES = ["a", "b", "c"]
const FIELDS = ["name", "age"] as const
const at = fc.nat(NAMES.length - 1)
const act = fc.record({
  at,
  /** The field to assign. If null, the replica receives the records of `other` instead. */
  field: fc.option(fc.constantFrom(...FIELDS)),
  other: at,
  /** Clocks differ and may go backwards. */
  wallMs: fc.nat(30),
})

describe("under lastWriteWins()", () => {
  it("each field takes the assignment with the greatest stamp, from any replica", async () => {
    const law = fc.property(fc.array(act, { maxLength: 40 }), (acts) => {
      const peers = NAMES.map((name) => new Peer(name, lastWriteWinsFieldsAdapter, Profile))
      const made: Array<Made & { readonly field: (typeof FIELDS)[number]; readonly value: number }> = []
      for (const [value, each] of acts.entries()) {
        const { field, wallMs } = each
        const [me, other] = [peers[each.at], peers[each.other]]
        const record = field && me?.run((profile) => (profile[field] = value), wallMs)
        if (record) made.push({ ...record, field, value })
        else for (const one of made) if (one.dot.writer === other?.name) me?.hear(one)
      }
      for (const peer of peers)
        for (let left = [...made]; left.length > 0;) left = left.filter((one) => !peer.hear(one))
      const winnerOf = (field: string): number =>
        made
          .filter((one) => one.field === field)
          .toSorted((x, y) => compareHlcTimestamps(x.stamp, y.stamp))
          .at(-1)?.value ?? 0
      const winners = { name: winnerOf("name"), age: winnerOf("age") }
      expect(new Set(peers.map(({ row }) => row.toString("hex"))).size).toBe(1)
      for (const { actor, document, seen } of peers) {
        expect(actor).toMatchObject(winners)
        document.prune(seen)
      }
      for (const { actor } of peers) expect(actor).toMatchObject(winners)
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("a causally later write wins even if its replica's clock is behind", () => {
    const [a, b] = [
      new Peer("a", lastWriteWinsFieldsAdapter, Profile),
      new Peer("b", lastWriteWinsFieldsAdapter, Profile),
    ]
    b.hear(a.run((profile) => (profile.age = 1), 1000))
    a.hear(b.run((profile) => (profile.age = 2), 600))
    expect([a.actor.age, b.actor.age]).toEqual([2, 2])
    expect([...a.lost, ...b.lost]).toEqual([])
  })

  it("an undeclared field persists until it is deleted", () => {
    const a = new Peer("a", lastWriteWinsFieldsAdapter, Profile)
    a.run((profile) => Object.assign(profile, { nick: "Al" }))
    expect(a.actor).toMatchObject({ nick: "Al" })
    a.run((profile) => Reflect.deleteProperty(profile, "nick"))
    expect(a.actor).not.toHaveProperty("nick")
  })

  it("a non-serializable value is reported with its path and is not stored", () => {
    const a = new Peer("a", lastWriteWinsFieldsAdapter, Profile)
    const spoil = (profile: Profile): void => void Object.assign(profile.tags, { run: () => 0 })
    expect(() => a.run(spoil)).toThrow("state.tags.run is a function")
    expect(a.document.isEmpty).toBe(true)
  })
})
