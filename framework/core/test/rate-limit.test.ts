import { describe, expect, it } from "vitest"
import { CORE_ENTRIES } from "@lockstep/core"
import {
  decodeEnvelope,
  Malformed,
  OPERATOR_SOURCE,
  schemaRejectionReason,
  schemaWithRateLimits,
  TokenBucket,
} from "../src/index.ts"

function takeAll(bucket: TokenBucket, nowMs: number): number {
  let calls = 0
  while (bucket.take(nowMs)) calls++
  return calls
}

describe("a token bucket", () => {
  it("admits a burst, then the rate, and never saves up more than a burst", () => {
    const bucket = new TokenBucket({ perSecond: 10, burst: 3, partitions: 1 }, { atMs: 0 })
    expect([0, 99, 100, 50, 350, 400, 1e13].map((ms) => takeAll(bucket, ms))).toEqual([3, 0, 1, 0, 2, 1, 3])
  })

  it("gives a partition its share, but a burst of at least one call", () => {
    const bucket = new TokenBucket({ perSecond: 2, burst: 2, partitions: 8 }, { atMs: 0 })
    expect([0, 3999, 4000].map((ms) => takeAll(bucket, ms))).toEqual([1, 0, 1])
  })

  it("pays off calls that were admitted elsewhere, within ten seconds", () => {
    const bucket = new TokenBucket({ perSecond: 10, burst: 10, partitions: 1 }, { atMs: 0 })
    bucket.charge(15, 0)
    expect([599, 600].map((ms) => takeAll(bucket, ms))).toEqual([0, 1])
    bucket.charge(1e9, 1000)
    expect([11_099, 11_100].map((ms) => takeAll(bucket, ms))).toEqual([0, 1])
  })
})

describe("a log entry with rate limits", () => {
  const current = { number: 2, versions: new Map([["A", 4]]) }
  const rateLimits = { partitions: 3, limits: [{ caller: "b", perSecond: 100, burst: 7 }] }
  const schema = schemaWithRateLimits(current, rateLimits)

  it("keeps its bytes", () => {
    const bytes = Buffer.from(
      "L\x04\x03\x03\x18(Lockstep's rate limits)\x03\x10(rate limit) b 7\x64\x01A\x04",
    )
    expect(CORE_ENTRIES.encode("Upgrade", schema)).toEqual(bytes)
    expect(decodeEnvelope(bytes)).toEqual({ _tag: "RateLimits", schema, rateLimits })
  })

  it("is a valid schema for earlier releases, which therefore stop at it", () => {
    expect(schemaRejectionReason(schema, { source: OPERATOR_SOURCE, current })).toBeUndefined()
  })

  it("is malformed with a rate of zero", () => {
    const limits = [{ caller: "b", perSecond: 0, burst: 7 }]
    const bytes = CORE_ENTRIES.encode("Upgrade", schemaWithRateLimits(current, { partitions: 1, limits }))
    expect(() => decodeEnvelope(bytes)).toThrow(Malformed)
  })
})
