import {
  type VoteRequest,
  ClientId,
  decodeVoteRequest,
  encodeVoteRequest,
  Malformed,
  SessionId,
} from "@lockstep/core"
import fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged, understood } from "./forgery.ts"
import { runs } from "./runs.ts"

const ask: fc.Arbitrary<VoteRequest> = fc.record({
  client: fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/).map(ClientId),
  session: fc.maxSafeNat().map(SessionId),
  number: fc.maxSafeNat(),
  wants: fc.constantFrom("bytes", "vote"),
})

describe("a client's question", () => {
  it("arrives as it was sent", () => {
    const law = fc.property(ask, (asked) => {
      expect(decodeVoteRequest(encodeVoteRequest(asked))).toEqual(asked)
    })
    fc.assert(law)
  })

  it("that nobody sent is malformed, or it asks exactly what its bytes say", () => {
    const law = fc.property(forged(ask.map(encodeVoteRequest)), (bytes) => {
      const asked = understood(() => decodeVoteRequest(bytes))
      return asked === undefined || encodeVoteRequest(asked).equals(bytes)
    })
    fc.assert(law, { numRuns: runs(2000) })
  })

  it("is not taken for one when it is something else", () => {
    expect(() => decodeVoteRequest(Buffer.from("56016300", "hex"))).toThrow(/not a question of this version/)
    expect(() => decodeVoteRequest(new Uint8Array(0))).toThrow(Malformed)
  })
})
