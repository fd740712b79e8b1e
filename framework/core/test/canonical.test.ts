import { isDeepStrictEqual } from "node:util"
import {
  type CanonicalValue,
  ByteReader,
  bytesOf,
  ByteWriter,
  decode,
  decodeFrom,
  decodeState,
  encode,
  encodeInto,
  encodeIntoSharedBuffer,
  encodeState,
  type ByteSlice,
  Unsupported,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { fields, record, same, value } from "./canonical/value.ts"
import { runs } from "./runs.ts"

describe("canonical bytes", () => {
  it("round-trip every value", async () => {
    const law = fc.property(value, (original) => same(decode(encode(original)), original))
    await fc.assert(law, { numRuns: runs(1500) })
  })

  it("are equal for equal values and differ for different ones", async () => {
    const law = fc.property(value, value, (a, b) => encode(a).equals(encode(b)) === same(a, b))
    await fc.assert(law, { numRuns: runs(1500) })
  })

  it("are distinct for thousands of small values", () => {
    const values = smallValues()
    const seen = new Map<string, CanonicalValue>()
    for (const candidate of values) {
      const bytes = encode(candidate).toString("hex")
      expect(seen.get(bytes) ?? candidate, `${bytes} are the bytes of one value`).toBe(candidate)
      seen.set(bytes, candidate)
    }
    expect(values.length).toBeGreaterThan(5000)
  })

  it("are the same in a shared buffer, and are not overwritten there", async () => {
    const [slices, values]: [Array<ByteSlice>, Array<CanonicalValue>] = [[], []]
    const law = fc.property(
      fc.oneof(value, fc.string({ minLength: 5000, maxLength: 40_000 })),
      (original) => {
        slices.push(encodeIntoSharedBuffer([original]))
        values.push([original])
        expect(() => encodeIntoSharedBuffer([original, () => 1])).toThrow(Unsupported)
      },
    )
    await fc.assert(law, { numRuns: runs(500) })
    expect(new Set(slices.map(({ buffer }) => buffer)).size).toBeGreaterThan(1)
    expect(new Set(slices.map(({ buffer }) => buffer)).size).toBeLessThan(slices.length)
    for (const [i, slice] of slices.entries()) expect(bytesOf(slice)).toEqual(encode(values[i]))
  })

  it("do not depend on an object's key order", async () => {
    const law = fc.property(fields, (object) => {
      const reversed = record(Object.entries(object).toReversed())
      expect(encode(reversed)).toEqual(encode(object))
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it("do not depend on an object having a prototype, or on bytes being a Buffer", async () => {
    const law = fc.property(fields, fc.uint8Array(), (object, bytes) => {
      expect(encode(record(Object.entries(object), null))).toEqual(encode(object))
      expect(encode(Buffer.from(bytes))).toEqual(encode(bytes))
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it("preserve Map and Set order, which an actor can observe", () => {
    const [a, b] = [[1, "x"] as const, [2, "y"] as const]
    expect(encode(new Map([a, b]))).not.toEqual(encode(new Map([b, a])))
    expect(encode(new Set([1, 2]))).not.toEqual(encode(new Set([2, 1])))
  })

  it("are the same for every NaN bit pattern", () => {
    const bits = new BigUint64Array([0xfff8000000000000n, 0x7ff8000000000001n, 0x7ff0000000000001n])
    for (const nan of new Float64Array(bits.buffer)) {
      expect(encode(nan).toString("hex")).toBe("067ff8000000000000")
      expect(encode(new Date(nan)).toString("hex")).toBe("0e7ff8000000000000")
    }
  })

  it("match golden values that must never change", () => {
    const known: ReadonlyArray<readonly [CanonicalValue, string]> = [
      [null, "00"],
      [undefined, "01"],
      [false, "02"],
      [true, "03"],
      [0, "0400"],
      [300, "04ac02"],
      [-1, "0500"],
      [-0, "068000000000000000"],
      [0.5, "063fe0000000000000"],
      [0n, "0700"],
      [-1n, "0800"],
      [2n ** 53n, "090720000000000000"],
      [-(2n ** 53n), "0a0720000000000000"],
      ["é", "0b02c3a9"],
      ["\uD800", "0c0200d8"],
      [new Uint8Array([1, 2]), "0d020102"],
      [new Date(1), "0e3ff0000000000000"],
      [[1], "0f010401"],
      [{ b: 1, a: 2 }, "10020b016104020b01620401"],
      [new Map([[1, 2]]), "110104010402"],
      [new Set([1]), "12010401"],
    ]
    for (const [original, hex] of known) {
      expect(encode(original).toString("hex")).toBe(hex)
      expect(same(decode(Buffer.from(hex, "hex")), original)).toBe(true)
    }
  })

  it("are not aliased by later encodings or by decoded values", () => {
    const first = encode(["first"])
    encode(["another, and a longer one"])
    expect(decode(first)).toEqual(["first"])
    const bytes = Buffer.from(encode(new Uint8Array([1, 2, 3])))
    const read = decode(bytes)
    bytes.fill(0)
    expect(read).toEqual(new Uint8Array([1, 2, 3]))
  })

  it("can be appended to one writer, which a rejected value leaves unchanged", () => {
    const writer = new ByteWriter()
    encodeInto(writer, "before")
    expect(() => encodeInto(writer, [1, { deep: [Symbol("no")] }])).toThrow(Unsupported)
    encodeInto(writer, "after")
    const reader = new ByteReader(writer.take())
    expect([decodeFrom(reader), decodeFrom(reader), reader.remaining]).toEqual(["before", "after", 0])
  })
})

describe("the canonical bytes of a state", () => {
  it("restore values, prototypes and key order exactly", async () => {
    const law = fc.property(fields, (state) => {
      const restored = decodeState(encodeState(state))
      return same(restored, state, "in order") && isDeepStrictEqual(restored, state)
    })
    await fc.assert(law, { numRuns: runs(1500) })
  })

  it("are equal only for equal states, including key order", async () => {
    const law = fc.property(fields, fields, (a, b) => {
      const shuffled = record(Object.entries(a).toReversed())
      expect(encodeState(a).equals(encodeState(b))).toBe(same(a, b, "in order"))
      expect(encodeState(a).equals(encodeState(shuffled))).toBe(same(a, shuffled, "in order"))
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("cover the fields and ignore the class", () => {
    class Account {
      balance = 100n
      readonly owner = "alice"
      total(): bigint {
        return this.balance
      }
    }
    expect(decodeState(encodeState(new Account()))).toEqual({ balance: 100n, owner: "alice" })
  })
})

/** Returns easily confused leaf values, and every container of one or two of them. */
function smallValues(): ReadonlyArray<CanonicalValue> {
  const leaves = new Array<CanonicalValue>().concat(
    [undefined, null, false, true, new Date(0), new Date(1), new Date(Number.NaN)],
    [0, -0, 1, -1, NaN, Infinity, 0.5, 11, 2 ** 53],
    ["", "0", "a", "\0", "\uD800", "\uDC00", "\uFFFD"],
    [0n, 1n, -1n, 2n ** 53n, -(2n ** 53n)],
    [[], [0], [0, 0], [97]].map((bytes) => new Uint8Array(bytes)),
    [{}, new Map<never, never>(), new Set<never>()],
    [[]],
  )
  const keys = leaves.filter((leaf) => !Object.is(leaf, -0))
  return [
    ...leaves,
    ...leaves.flatMap((a) => [[a], { a }, { b: a }]),
    ...leaves.flatMap((a) => leaves.flatMap((b) => [[a, b], { a, b }])),
    ...keys.flatMap((key) => [new Set([key]), ...leaves.map((item) => new Map([[key, item]]))]),
    ...keys.flatMap((a) => keys.filter((b) => !Object.is(a, b)).map((b) => new Set([a, b]))),
  ]
}
