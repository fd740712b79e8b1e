import { ErasureCode, Malformed, SHARDS_MAX, unlessMalformed } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { flip } from "./forgery.ts"
import { runs } from "./runs.ts"

const END = 0x80

const code = fc
  .record({ data: fc.integer({ min: 1, max: 12 }), parity: fc.nat(12) })
  .map((options) => new ErasureCode(options))
const bytes = fc.oneof(
  fc.uint8Array({ maxLength: 200 }),
  // bytes that could be mistaken for the end marker and padding
  fc.array(fc.constantFrom(0, END), { maxLength: 40 }).map((array) => Uint8Array.from(array)),
)

describe("the shards of an erasure code", () => {
  // The vectors of testOneEncode in Backblaze's and Klaus Post's libraries. A third column holds the end
  // marker.
  it("have the same parity as in other libraries", () => {
    const written = [
      [0, 1, 0],
      [4, 5, 0],
      [2, 3, 0],
      [6, 7, 0],
      [8, 9],
    ].flat()
    const shards = new ErasureCode({ data: 5, parity: 5 }).encode(Buffer.from(written))
    expect(shards.map(([first, second]) => [first, second])).toEqual([
      [0, 1],
      [4, 5],
      [2, 3],
      [6, 7],
      [8, 9],
      [12, 13],
      [10, 11],
      [14, 15],
      [90, 91],
      [94, 95],
    ])
    expect(shards.slice(0, 5).map(([, , third]) => third)).toEqual([0, 0, 0, 0, END])
  })

  it("are the input split into equal pieces, followed by parity", async () => {
    const shards = new ErasureCode({ data: 3, parity: 2 }).encode(Buffer.from("abcdefgh"))
    expect(shards.slice(0, 3).map((shard) => shard.toString("latin1"))).toEqual(["abc", "def", "gh\x80"])
    const law = fc.property(code, bytes, (some, written) => {
      const { data, parity } = some
      const all = some.encode(written)
      expect(all).toHaveLength(data + parity)
      expect(new Set(all.map(({ length }) => length))).toEqual(
        new Set([data === 1 ? written.length : Math.ceil((written.length + 1) / data)]),
      )
      expect(Buffer.concat(all.slice(0, data)).subarray(0, written.length).equals(written)).toBe(true)
    })
    await fc.assert(law)
  })

  it("are copies of the input if there is one data shard", () => {
    const written = Buffer.from("copied")
    const shards = new ErasureCode({ data: 1, parity: 2 }).encode(written)
    expect(shards.map(String)).toEqual(["copied", "copied", "copied"])
    written.fill(0)
    expect(shards.map(String)).toEqual(["copied", "copied", "copied"])
  })
})

describe("decoding from enough shards", () => {
  it("restores the input for every subset of every code with up to eight shards", () => {
    const written = Buffer.from("a pinch of salt")
    const offending: Array<unknown> = []
    for (let data = 1; data <= 8; data++)
      for (let parity = 0; data + parity <= 8; parity++) {
        const small = new ErasureCode({ data, parity })
        const shards = small.encode(written)
        for (const chosen of choices(data, shards.length))
          if (!small.decode(pick(shards, chosen)).equals(written)) offending.push([data, parity, chosen])
      }
    expect(offending).toEqual([])
  })

  it("restores the input in any shard order, also with extra shards", async () => {
    const law = fc.property(code, bytes, fc.gen(), (some, written, any) => {
      const shards = some.encode(written)
      const indices = shards.map((_, i) => i)
      const chosen = any(fc.shuffledSubarray, indices, { minLength: some.data })
      expect(some.decode(pick(shards, chosen)).equals(written)).toBe(true)
    })
    await fc.assert(law, { numRuns: runs(500) })
  })

  it.for([
    [254, 1],
    [128, 127],
    [2, 253],
    [SHARDS_MAX, 0],
  ] as const)("restores the input for the largest codes: %i data and %i parity shards", ([data, parity]) => {
    const large = new ErasureCode({ data, parity })
    const written = Buffer.from(Uint8Array.from({ length: 1000 }, (_, i) => i * i))
    const shards = large.encode(written)
    const last = shards.map((_, i) => i).slice(-data)
    expect(large.decode(pick(shards, last)).equals(written)).toBe(true)
  })

  it("fails or returns other bytes if a used shard is corrupt, so callers must check a digest", async () => {
    const law = fc.property(code, bytes, fc.nat(), (some, written, bit) => {
      const shards = some.encode(written)
      const wrong = bit % some.data
      const given = new Map<number, Uint8Array>(shards.entries()).set(
        wrong,
        flip(shards[wrong] ?? new Uint8Array(), bit),
      )
      const restored = unlessMalformed(() => some.decode(given))
      return shards[0]?.length === 0 || restored === undefined || !restored.equals(written)
    })
    await fc.assert(law)
  })
})

describe("shards are malformed", () => {
  const some = new ErasureCode({ data: 3, parity: 2 })
  const shards = some.encode(Buffer.from("abcdefgh"))

  it("when there are too few", () => {
    expect(() => some.decode(pick(shards, [0, 4]))).toThrow(
      "decoding needs 3 shards, but only 2 are available",
    )
    expect(() => some.decode(new Map())).toThrow(Malformed)
  })

  it.for([-1, 5, 0.5, NaN, Infinity])("when the code has no shard %d", (index) => {
    const given = pick(shards, [0, 1, 2]).set(index, Buffer.alloc(3))
    expect(() => some.decode(given)).toThrow(`shard index ${index} is out of range for a code with 5 shards`)
  })

  it("when they differ in length", () => {
    const given = pick(shards, [0, 1]).set(4, Buffer.alloc(4))
    expect(() => some.decode(given)).toThrow(/^the erasure-coded shards must all have the same length$/)
  })

  it.for(["000000 000000 000000", "800000 000000 000000", "616263 646566 676801", "  "])(
    "when the end marker is missing or misplaced: %s",
    (hex) => {
      const given = new Map(hex.split(" ").map((shard, i) => [i, Buffer.from(shard, "hex")]))
      expect(() => some.decode(given)).toThrow(
        "the bytes decoded from the shards have no end marker: a shard is corrupt",
      )
    },
  )

  it("unless they re-encode identically, and no other error is thrown", async () => {
    const lengths = fc.nat(4).chain((length) => {
      const shard = fc.oneof(
        fc.uint8Array({ minLength: length, maxLength: length }),
        fc.array(fc.constantFrom(0, END), { minLength: length, maxLength: length }),
      )
      return fc.array(fc.tuple(fc.nat(5), shard), { maxLength: 6 })
    })
    const law = fc.property(lengths, (entries) => {
      const given = new Map(entries.map(([index, shard]) => [index, Uint8Array.from(shard)] as const))
      const restored = unlessMalformed(() => some.decode(given))
      if (restored === undefined) return
      const used = [...given].toSorted(([a], [b]) => a - b).slice(0, 3)
      const again = some.encode(restored)
      for (const [index, shard] of used) expect([...(again[index] ?? [])]).toEqual([...shard])
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })
})

describe("an invalid code is rejected, naming the wrong number,", () => {
  it.for([
    [0, 1, "`data` (the number of data shards) must be a positive integer, got 0"],
    [1.5, 1, "`data` (the number of data shards) must be a positive integer, got 1.5"],
    [NaN, 1, "`data` (the number of data shards) must be a positive integer, got NaN"],
    [1, -1, "`parity` (the number of parity shards) must be a non-negative integer, got -1"],
    [
      1,
      undefined as never,
      "`parity` (the number of parity shards) must be a non-negative integer, got undefined",
    ],
    [254, 2, "`data` (254) plus `parity` (2) must be at most 255"],
  ] as const)("with %d data and %d parity shards", ([data, parity, message]) => {
    expect(() => new ErasureCode({ data, parity })).toThrow(new RangeError(message))
  })
})

/** Returns all combinations of `count` indices below `size`. */
function choices(count: number, size: number): ReadonlyArray<ReadonlyArray<number>> {
  if (count === 0) return [[]]
  if (size < count) return []
  const last = size - 1
  return [...choices(count, last), ...choices(count - 1, last).map((rest) => rest.concat(last))]
}

function pick(shards: ReadonlyArray<Buffer>, indices: ReadonlyArray<number>): Map<number, Uint8Array> {
  return new Map(indices.map((index) => [index, shards[index] ?? new Uint8Array()]))
}
