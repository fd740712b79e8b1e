import { ClientId, encode, TYPE_OR_METHOD_NAME_LENGTH_MAX } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  decodeRetroactiveTraceRequest,
  decodeRetroactiveTraceReply,
  encodeRetroactiveTraceRequest,
  encodeRetroactiveTraceReply,
  isRetroactiveTraceReply,
  CALLS_PER_TRACE_REQUEST_MAX,
} from "../../src/telemetry/traces/unsampled/notice.ts"
import { RateLimiter } from "../../src/timing/rate-limiter.ts"
import { runs } from "../../../core/test/runs.ts"

const text = fc.stringMatching(/^[A-Za-z/]{0,40}$/)
const call = fc.record({
  index: fc.maxSafeNat(),
  type: text,
  member: text,
  trace: fc.stringMatching(/^[0-9a-f-]{0,55}$/),
})
const notice = fc.record({
  client: fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/).map(ClientId),
  seq: fc.maxSafeNat(),
  calls: fc.array(call, { maxLength: CALLS_PER_TRACE_REQUEST_MAX }),
})

describe("a dissent notice", () => {
  it("round-trips", async () => {
    const law = fc.property(notice, (said) => {
      expect(decodeRetroactiveTraceRequest(encodeRetroactiveTraceRequest(said))).toEqual(said)
    })
    await fc.assert(law)
  })

  it("decodes arbitrary bytes to undefined, without throwing", async () => {
    const nonsense = fc.oneof(
      fc.uint8Array({ maxLength: 200 }),
      fc.jsonValue().map((value) => encode(value)),
    )
    await fc.assert(
      fc.property(nonsense, (bytes) => decodeRetroactiveTraceRequest(bytes) === undefined),
      { numRuns: runs(1000) },
    )
  })

  const fits = ["Type", "member", "00-"]
  it.each([
    ["calls that are not an array", { client: "c", seq: 1, calls: 7 }],
    ["too many calls", { client: "c", seq: 1, calls: Array.from({ length: 9 }, (_, i) => [i, ...fits]) }],
    [
      "a name that is too long",
      { client: "c", seq: 1, calls: [[0, "x".repeat(TYPE_OR_METHOD_NAME_LENGTH_MAX + 1), "m", "00-"]] },
    ],
    ["a negative index", { client: "c", seq: 1, calls: [[-1, ...fits]] }],
    ["a fractional position", { client: "c", seq: 1.5, calls: [] }],
    ["an invalid client id", { client: "vote.>", seq: 1, calls: [] }],
  ])("is rejected with %s", (_, fields) => {
    expect(decodeRetroactiveTraceRequest(encode(fields))).toBeUndefined()
  })

  it("is rejected if oversized", () => {
    const padded = { client: "c", seq: 1, calls: [], more: "x".repeat(8 * 1024) }
    expect(decodeRetroactiveTraceRequest(encode({ ...padded, more: "x" }))).toEqual({
      client: "c",
      seq: 1,
      calls: [],
    })
    expect(decodeRetroactiveTraceRequest(encode(padded))).toBeUndefined()
  })
})

describe("a notice reply", () => {
  it("round-trips, and cannot be mistaken for a vote", async () => {
    const spans = fc.dictionary(fc.nat().map(String), fc.stringMatching(/^[0-9a-f]{16}$/), {
      maxKeys: CALLS_PER_TRACE_REQUEST_MAX,
    })
    const law = fc.property(fc.maxSafeNat(), spans, (seq, byIndex) => {
      const told = { seq, spans: new Map(Object.entries(byIndex).map(([index, id]) => [Number(index), id])) }
      const bytes = encodeRetroactiveTraceReply(told)
      expect([isRetroactiveTraceReply(bytes), bytes[0] === 0x56 || bytes[0] === 0x57]).toEqual([true, false])
      expect(decodeRetroactiveTraceReply(bytes)).toEqual(told)
    })
    await fc.assert(law)
  })

  it("decodes arbitrary bytes to undefined, without throwing", async () => {
    const nonsense = fc.uint8Array({ maxLength: 200 })
    await fc.assert(
      fc.property(nonsense, (bytes) => decodeRetroactiveTraceReply(bytes) === undefined),
      { numRuns: runs(1000) },
    )
  })
})

describe("RateLimiter", () => {
  it("allows an initial burst, and then refills at the rate per second", () => {
    const rate = new RateLimiter(4, 0)
    const taken = (nowMs: number): number =>
      Array.from({ length: 9 }, () => rate.take(nowMs)).filter(Boolean).length
    expect([0, 0, 250, 500, 10_000, 9_000].map(taken)).toEqual([4, 0, 1, 1, 4, 0])
  })
})
