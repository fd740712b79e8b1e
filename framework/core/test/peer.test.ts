import {
  decodePeerReport,
  digest,
  encodePeerReport,
  Epoch,
  GroupName,
  Malformed,
  Partition,
  type PeerReport,
  ReplicaId,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { runs } from "./runs.ts"

const token = fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/)
const report: fc.Arbitrary<PeerReport> = fc.record({
  group: token.map(GroupName),
  epoch: fc.maxSafeNat().map(Epoch),
  partition: fc.maxSafeNat().map(Partition),
  replica: token.map(ReplicaId),
  seq: fc.maxSafeNat(),
  chain: fc.string().map(digest),
  onProbation: fc.boolean(),
  setting: fc.string({ unit: "grapheme" }),
  votersMin: fc.maxSafeNat(),
  schema: fc.record({
    number: fc.maxSafeNat(),
    versions: fc
      .uniqueArray(fc.tuple(fc.stringMatching(/^[A-Za-z/]{1,20}$/), fc.maxSafeNat()), {
        selector: ([type]) => type,
      })
      .map((versions) => new Map(versions)),
  }),
})

describe("a peer report", () => {
  it("round-trips", async () => {
    const law = fc.property(report, (told) => {
      expect(decodePeerReport(encodePeerReport(told))).toEqual(told)
    })
    await fc.assert(law)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const law = fc.property(forged(report.map(encodePeerReport)), (bytes) => {
      const told = unlessMalformed(() => decodePeerReport(bytes))
      return told === undefined || encodePeerReport(told).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("is not decoded from another message type or from empty bytes", () => {
    expect(() => decodePeerReport(Buffer.from("41016300", "hex"))).toThrow(/unsupported peer report version/)
    expect(() => decodePeerReport(new Uint8Array(0))).toThrow(Malformed)
  })
})
