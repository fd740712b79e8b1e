import {
  type VoteRequest,
  ClientId,
  decodeVoteRequest,
  encodeVoteRequest,
  Malformed,
  SessionId,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { runs } from "./runs.ts"

const ask: fc.Arbitrary<VoteRequest> = fc.record({
  client: fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/).map(ClientId),
  session: fc.maxSafeNat().map(SessionId),
  number: fc.maxSafeNat(),
  wants: fc.constantFrom("bytes", "vote"),
})

describe("a vote request", () => {
  it("round-trips", async () => {
    const law = fc.property(ask, (asked) => {
      expect(decodeVoteRequest(encodeVoteRequest(asked))).toEqual(asked)
    })
    await fc.assert(law)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const law = fc.property(forged(ask.map(encodeVoteRequest)), (bytes) => {
      const asked = unlessMalformed(() => decodeVoteRequest(bytes))
      return asked === undefined || encodeVoteRequest(asked).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("is not decoded from another message type or from empty bytes", () => {
    expect(() => decodeVoteRequest(Buffer.from("56016300", "hex"))).toThrow(
      /unsupported vote request version/,
    )
    expect(() => decodeVoteRequest(new Uint8Array(0))).toThrow(Malformed)
  })
})
