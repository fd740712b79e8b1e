import { Malformed, ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { crdtFieldsAdapter, CrdtDocument, VersionVector, WriterId } from "../../src/crdt/index.ts"
import { Garden } from "./garden.ts"
import { type Made, Peer } from "./group.ts"

const writer = WriterId(ReplicaId("c"), "a")
const origin = { dot: { writer, seq: 1 }, stamp: { ms: 5, count: 0, writer }, after: new VersionVector() }

/** Writes every field type on two replicas. Returns one replica's row and its last operations. */
function populated(): { readonly row: Buffer; readonly operations: Uint8Array } {
  const [a, b] = [new Peer("a", crdtFieldsAdapter, Garden), new Peer("b", crdtFieldsAdapter, Garden)]
  const populate = (by: Peer<Garden>, value: number): Made | undefined =>
    by.run((garden) => {
      for (const counter of [garden.counter, garden.counters.at("x")]) counter.add(value)
      for (const each of [garden.last, garden.several, garden.lasts.at("x"), garden.deep.at("x").at("y")])
        each.set(value)
      for (const set of [garden.set, garden.sets.at("x")]) set.add(`element ${value}`)
      garden.flag.enable()
    }, value)
  const [first, second] = [populate(a, 10), populate(b, 7)]
  a.hear(second)
  b.hear(first)
  const last = a.run((garden) => {
    garden.sets.remove("x")
    garden.lasts.at("z").set(4)
  }, 30)
  return { row: a.row, operations: last?.operations ?? new Uint8Array() }
}

/** Generates copies of `bytes` with one byte changed or with the end cut off. */
function damaged(bytes: Uint8Array): fc.Arbitrary<Buffer> {
  return fc.tuple(fc.nat(bytes.length - 1), fc.nat(255), fc.boolean()).map(([at, byte, cuts]) => {
    const copy = Buffer.from(bytes)
    copy[at] = byte
    return cuts ? copy.subarray(0, at) : copy
  })
}

/** Returns undefined if `run` throws Malformed. */
function unlessMalformed<Result>(run: () => Result): Result | undefined {
  try {
    return run()
  } catch (error) {
    if (error instanceof Malformed) return undefined
    throw error
  }
}

describe("a document's encoding", () => {
  it("is canonical: corrupted bytes are malformed or encode another document", async () => {
    const { row } = populated()
    const law = fc.property(damaged(row), (bytes) => {
      const read = unlessMalformed(() => CrdtDocument.decode(bytes))
      expect(read?.encode() ?? bytes).toEqual(bytes)
    })
    await fc.assert(law, { numRuns: runs(20_000) })
  })

  it("takes under 20 bytes for a register overwritten ten times, and none for a removed one", () => {
    const [a, b] = [new Peer("a", crdtFieldsAdapter, Garden), new Peer("b", crdtFieldsAdapter, Garden)]
    const keys = Array.from({ length: 1000 }, (_, i) => `key-${i + 1000}`)
    for (let value = 0; value <= 10; value++)
      b.hear(a.run((garden) => keys.forEach((key) => garden.lasts.at(key).set(value)), value))
    expect(b.row.length / keys.length).toBeLessThan(20)
    b.run((garden) => keys.forEach((key) => garden.lasts.remove(key)))
    expect(b.document.isEmpty).toBe(true)
  })
})

describe("encoded operations", () => {
  it("change nothing if they are malformed", async () => {
    const { row, operations } = populated()
    const law = fc.property(damaged(operations), (bytes) => {
      const document = CrdtDocument.decode(row)
      const lost = unlessMalformed(() => document.apply(bytes, origin))
      expect(lost !== undefined || document.encode().equals(row)).toBe(true)
      expect(CrdtDocument.decode(document.encode()).encode()).toEqual(document.encode())
    })
    await fc.assert(law, { numRuns: runs(20_000) })
  })

  it("take under 170 bytes for 10 changed keys of 10,000, and under 5,000 bytes for 1,000", () => {
    const a = new Peer("a", crdtFieldsAdapter, Garden)
    const keys = Array.from({ length: 10_000 }, (_, i) => `key-${i}`)
    a.run((garden) => keys.forEach((key) => garden.lasts.at(key).set(1)))
    const changing = (every: number): number => {
      const changed = keys.filter((_, i) => i % every === 0)
      const made = a.run((garden) => changed.forEach((key, i) => garden.lasts.at(key).set(i)))
      return made?.operations.length ?? 0
    }
    expect(changing(1000)).toBeLessThan(170)
    expect(changing(10)).toBeLessThan(5000)
  })
})
