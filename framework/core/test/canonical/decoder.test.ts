import {
  type CanonicalValue,
  decode,
  NESTING_DEPTH_MAX,
  decodeState,
  encode,
  encodeState,
  Malformed,
  unlessMalformed,
  NO_VALUES,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { flip } from "../forgery.ts"
import { fields, value } from "./value.ts"
import { runs } from "../runs.ts"

/** Checks that the encoding is unique: accepted bytes must re-encode to exactly the same bytes. */
function obeys(bytes: Uint8Array): "accepted" | "malformed" {
  const read = unlessMalformed(() => ({ value: decode(bytes) }))
  if (read === undefined) return "malformed"
  if (!encode(read.value, "value", NO_VALUES.wire).equals(bytes))
    throw new Error(`${hex(bytes)} is not the one encoding of its value`)
  return "accepted"
}

function stateObeys(bytes: Uint8Array): "accepted" | "malformed" {
  const read = unlessMalformed(() => ({ value: decodeState(bytes) }))
  if (read === undefined) return "malformed"
  if (!encodeState(read.value).equals(bytes))
    throw new Error(`${hex(bytes)} is not the one encoding of its state`)
  return "accepted"
}

/** Near-valid bytes: tags, small counts and occasionally a whole value. */
const plausible: fc.Arbitrary<Uint8Array> = fc
  .array(
    fc.oneof(
      { weight: 4, arbitrary: fc.nat(25).map((tag) => [tag]) },
      { weight: 2, arbitrary: fc.nat(3).map((count) => [count]) },
      { weight: 1, arbitrary: fc.uint8Array({ maxLength: 3 }).map((bytes) => Array.from(bytes)) },
      { weight: 2, arbitrary: value.map((inner) => Array.from(encode(inner))) },
      {
        weight: 2,
        arbitrary: fc.constantFrom([15], [16], [17], [18], [11, 1, 97], [11, 1, 48], [11, 1, 49]),
      },
    ),
    { minLength: 1, maxLength: 12 },
  )
  .map((pieces) => Uint8Array.from(pieces.flat()))

describe("decoding", () => {
  it("accepts only canonical encodings among all inputs of up to two bytes", () => {
    const counts = { accepted: 0, malformed: 0 }
    for (let first = 0; first < 256; first++) {
      counts[obeys(Uint8Array.of(first))]++
      for (let second = 0; second < 256; second++) counts[obeys(Uint8Array.of(first, second))]++
    }
    // 4 constants; 128 each of natural, negative and both bigints; empty string, bytes, Buffer, array, object, Map
    // and Set.
    expect(counts.accepted).toBe(4 + 4 * 128 + 7)
  })

  it("accepts only canonical encodings among random bytes", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => void obeys(bytes)),
      { numRuns: runs(3000) },
    )
  })

  it("accepts only canonical encodings among near-valid values", async () => {
    const counts = { accepted: 0, malformed: 0 }
    await fc.assert(
      fc.property(plausible, (bytes) => void counts[obeys(bytes)]++),
      { numRuns: runs(3000) },
    )
    expect(counts.accepted).toBeGreaterThan(runs(3000) / 50)
  })

  it("accepts only canonical encodings among near-valid states", async () => {
    const counts = { accepted: 0, malformed: 0 }
    const pair = fc.tuple(
      fc.constantFrom("b", "a", "0", "1", "10", "4294967294", "4294967295", "\uD800"),
      value,
    )
    const state = fc
      .array(pair, { maxLength: 5 })
      .map((pairs) =>
        Buffer.concat([Buffer.of(16, pairs.length), ...pairs.flat().map((part) => encode(part))]),
      )
    await fc.assert(
      fc.property(state, (bytes) => void counts[stateObeys(bytes)]++),
      { numRuns: runs(2000) },
    )
    expect(counts.accepted).toBeGreaterThan(runs(2000) / 8)
    expect(counts.malformed).toBeGreaterThan(runs(2000) / 8)
  })

  it("accepts only canonical encodings among values with one bit flipped", async () => {
    const law = fc.property(value, (original) => {
      const bytes = encode(original).subarray(0, 60)
      for (let bit = 0; bit < bytes.length * 8; bit++) obeys(flip(bytes, bit))
    })
    await fc.assert(law, { numRuns: runs(60) })
  })

  it("accepts only canonical encodings among states with one bit flipped", async () => {
    const law = fc.property(fields, (original) => {
      const bytes = encodeState(original).subarray(0, 60)
      for (let bit = 0; bit < bytes.length * 8; bit++) stateObeys(flip(bytes, bit))
    })
    await fc.assert(law, { numRuns: runs(60) })
  })

  it("rejects truncated values and trailing bytes", async () => {
    const law = fc.property(value, fc.uint8Array({ minLength: 1, maxLength: 3 }), (original, more) => {
      const bytes = encode(original)
      const others: Array<Uint8Array> = [Buffer.concat([bytes, more])]
      for (let end = 0; end < bytes.length; end++) others.push(bytes.subarray(0, end))
      return others.every((other) => obeys(other) === "malformed")
    })
    await fc.assert(law, { numRuns: runs(100) })
  })
})

describe("a non-canonical encoding", () => {
  const ways: ReadonlyArray<readonly [string, string]> = [
    ["a number with needless zeros", "048000"],
    ["a number that is too large", "04ffffffffffffff1f"],
    ["a number too negative to be exact", "05ffffffffffffff0f"],
    ["a whole number as a float", "063ff0000000000000"],
    ["another NaN", "067ff8000000000001"],
    ["a negative NaN", "06fff8000000000000"],
    ["a small bigint as bytes", "090105"],
    ["the largest small bigint as bytes", "09071fffffffffffff"],
    ["the most negative small bigint as bytes", "0a071fffffffffffff"],
    ["a bigint with a leading zero", "09080020000000000000"],
    ["a bigint without bytes", "0900"],
    ["a bigint too negative for its tag", "08ffffffffffffff0f"],
    ["a string that is not UTF-8", "0b01ff"],
    ["a string with an overlong character", "0b02c080"],
    ["a string with half a surrogate pair in UTF-8", "0b03eda080"],
    ["a well-formed string as an ill-formed one", "0c026100"],
    ["an ill-formed string of an odd length", "0c0300d800"],
    ["a date between two milliseconds", "0e3fe0000000000000"],
    ["a date of −0", "0e8000000000000000"],
    ["a date that is out of range", "0e7ff0000000000000"],
    ["an invalid date of another NaN", "0e7ff8000000000001"],
    ["keys that are not in order", "10020b01620004000b016100"],
    ["a key twice", "10020b0161000b016100"],
    ["a non-string key", "1001040100"],
    ["a Map with a key twice", "1102040100040100"],
    ["a Map with the key −0", "110106800000000000000000"],
    ["a Set with an item twice", "120204010401"],
    ["a Set with two NaN", `1202${"067ff8000000000000".repeat(2)}`],
    ["a tag that is not known", "13"],
  ]

  it.for(ways)("is malformed: %s", ([, bytes]) => {
    expect(() => decode(Buffer.from(bytes, "hex"))).toThrow(Malformed)
  })
})

describe("the decoder", () => {
  const lie = "ffffffffffffff0f" // 2^53 − 1, as a count

  it.for(["09", "0b", "0c", "0d", "0f", "10", "11", "12"])(
    "rejects an oversized count immediately: %s",
    (tag) => {
      expect(() => decode(Buffer.from(`${tag}${lie}00`, "hex"))).toThrow(Malformed)
      const long = Buffer.concat([Buffer.from(`${tag}${lie}`, "hex"), Buffer.alloc(1024 * 1024)])
      expect(() => decode(long)).toThrow(/count is larger|end too early/)
    },
  )

  it("rejects excessive nesting without exhausting the stack", () => {
    for (const open of ["0f01", "10010b0161", "1201"]) {
      expect(() => decode(Buffer.from(`${open.repeat(NESTING_DEPTH_MAX)}00`, "hex"))).not.toThrow()
      expect(() => decode(Buffer.from(`${open.repeat(NESTING_DEPTH_MAX + 1)}00`, "hex"))).toThrow(
        /deeper than 64/,
      )
    }
    for (const open of ["0f01", "10010b0161", "1101", "1201"]) {
      const bottomless = Buffer.from(open.repeat(100_000), "hex")
      expect(() => decode(bottomless)).toThrow(/deeper than 64/)
    }
  })

  it("rejects a state that is not an object", () => {
    for (const other of [[], new Map(), "text", undefined] satisfies ReadonlyArray<CanonicalValue>)
      expect(() => decodeState(encode(other))).toThrow(/the encoded state is not an object/)
    expect(() => decodeState(new Uint8Array(0))).toThrow(Malformed)
  })
})

function hex(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString("hex")
}
