import { ByteReader, ByteWriter, Malformed, ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { VersionVector, WriterId } from "../../src/crdt/index.ts"

const WRITERS = ["a", "b", "c"].map((name) => WriterId(ReplicaId(name), "1"))

const vector = fc.tuple(fc.nat(4), fc.nat(4), fc.nat(4)).map((counts) => {
  const made = new VersionVector()
  for (const [i, writer] of WRITERS.entries())
    for (let seq = 1; seq <= (counts[i] ?? 0); seq++) made.advance({ writer, seq })
  return made
})

const merged = (one: VersionVector, other: VersionVector): VersionVector => {
  const both = one.copy()
  both.merge(other)
  return both
}

describe("a version vector", () => {
  it("is a set of dots: merge is union, meet is intersection, covers is inclusion", async () => {
    const dots = WRITERS.flatMap((writer) => [1, 2, 3, 4].map((seq) => ({ writer, seq })))
    const law = fc.property(vector, vector, (one, other) => {
      for (const dot of dots) {
        expect(merged(one, other).has(dot)).toBe(one.has(dot) || other.has(dot))
        expect(one.meet(other).has(dot)).toBe(one.has(dot) && other.has(dot))
      }
      expect(one.covers(other)).toBe(dots.every((dot) => one.has(dot) || !other.has(dot)))
      expect(merged(other, one.difference(other)).entries()).toEqual(merged(one, other).entries())
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("round-trips, and rejects a duplicate writer", async () => {
    const law = fc.property(vector, (given) => {
      const writer = new ByteWriter()
      given.encode(writer)
      const reader = new ByteReader(writer.take())
      expect(VersionVector.decode(reader).entries()).toEqual(given.entries())
      reader.end()
    })
    await fc.assert(law, { numRuns: runs(1000) })
    const twice = Buffer.from("\u0002\u0003a~1\u0001\u0003a~1\u0001")
    expect(() => VersionVector.decode(new ByteReader(twice))).toThrow(Malformed)
  })

  it("rejects a gap in a writer's records, and an invalid incarnation", () => {
    const [writer = WriterId(ReplicaId("a"), "1")] = WRITERS
    expect(() => new VersionVector().advance({ writer, seq: 2 })).toThrow("without gaps")
    expect(() => WriterId(ReplicaId("a"), "no life")).toThrow("letters and digits")
  })
})
