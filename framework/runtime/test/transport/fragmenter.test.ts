import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { Fragmenter } from "../../src/transport/fragmenter.ts"
import { runs } from "../../../core/test/runs.ts"

const PART = 512 * 1024

describe("a fragmented peer message", () => {
  it("is reassembled at any size", async () => {
    const sizes = fc.oneof(fc.nat(100), fc.nat(4 * PART), fc.constantFrom(PART, PART + 1, 2 * PART))
    const law = fc.property(fc.array(sizes, { minLength: 1, maxLength: 4 }), (lengths) => {
      const [from, to] = [new Fragmenter(), new Fragmenter()]
      for (const [i, length] of lengths.entries()) {
        const bytes = Buffer.alloc(length, i + 1)
        const arrived = Array.from(from.split(bytes)).map((part) => {
          expect(part.length).toBeLessThan(1024 * 1024)
          return to.reassemble("a", part)
        })
        expect(Buffer.from(arrived.pop() ?? []).equals(bytes)).toBe(true)
        expect(arrived.every((whole) => whole === undefined)).toBe(true)
      }
    })
    await fc.assert(law, { numRuns: runs(50) })
  })

  it("is dropped if a fragment is lost, and the next message arrives", () => {
    const fragmenter = new Fragmenter()
    const [first, , ...others] = Array.from(fragmenter.split(Buffer.alloc(3 * PART, 1)))
    for (const part of [first, ...others]) expect(part && fragmenter.reassemble("a", part)).toBeUndefined()
    const next = Buffer.alloc(2 * PART, 2)
    const whole = Array.from(fragmenter.split(next))
      .map((part) => fragmenter.reassemble("a", part))
      .at(-1)
    expect(whole && next.equals(whole)).toBe(true)
  })

  it("is reassembled separately for each sender", () => {
    const fragmenter = new Fragmenter()
    const [a, b] = [Buffer.alloc(PART + 5, 1), Buffer.alloc(PART + 7, 2)]
    const [a1, a2] = Array.from(fragmenter.split(a))
    const [b1, b2] = Array.from(fragmenter.split(b))
    const arrived = [
      ["a", a1],
      ["b", b1],
      ["a", a2],
      ["b", b2],
    ].flatMap(([from, part]) => fragmenter.reassemble(String(from), part as Uint8Array) ?? [])
    expect(arrived.map((bytes) => bytes.length)).toEqual([a.length, b.length])
  })
})
