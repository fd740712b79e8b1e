import {
  decodeEnvelope,
  Epoch,
  initialRoster,
  isSameMembership,
  rosterRejectionReason,
  OPERATOR_SOURCE,
  ReplicaId,
  type Roster,
  ROSTER_REPLICAS_MAX,
  CORE_ENTRIES,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { runs } from "./runs.ts"

const names = (...list: ReadonlyArray<string>) => list.map(ReplicaId)
const token = fc.stringMatching(/^[A-Za-z0-9_-]{1,64}$/).map(ReplicaId)
const anyRoster: fc.Arbitrary<Roster> = fc.record({
  epoch: fc.maxSafeNat().map(Epoch),
  voters: fc.array(token, { maxLength: 8 }),
  standbys: fc.array(token, { maxLength: 8 }),
})

/** Epoch 1: three voters, with a quorum of two. */
const current = initialRoster(names("r0", "r1", "r2"))
const next: Roster = { epoch: Epoch(2), voters: names("r0", "r1", "r3"), standbys: names("r2") }

function rejectionOf(change: Partial<Roster>, source = OPERATOR_SOURCE): string | undefined {
  return rosterRejectionReason({ ...next, ...change }, { source, current, quorum: 2 })
}

describe("a roster in the log", () => {
  it("round-trips", async () => {
    const law = fc.property(anyRoster, (roster) => {
      expect(decodeEnvelope(CORE_ENTRIES.encode("Reconfiguration", { roster }))).toEqual({
        _tag: "Reconfiguration",
        roster,
      })
    })
    await fc.assert(law)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const law = fc.property(
      forged(anyRoster.map((roster) => CORE_ENTRIES.encode("Reconfiguration", { roster }))),
      (bytes) => {
        const envelope = unlessMalformed(() => decodeEnvelope(bytes))
        return (
          envelope?._tag !== "Reconfiguration" ||
          CORE_ENTRIES.encode("Reconfiguration", { roster: envelope.roster }).equals(bytes)
        )
      },
    )
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("is accepted from an operator for the next epoch", () => {
    expect(rejectionOf({})).toBeUndefined()
  })

  const refused: ReadonlyArray<readonly [what: string, change: Partial<Roster>, why: RegExp]> = [
    ["the current epoch again", { epoch: Epoch(1) }, /has epoch 1, expected 2/],
    ["an epoch that skips one", { epoch: Epoch(3) }, /has epoch 3, expected 2/],
    ["a voter twice", { voters: names("r0", "r1", "r0") }, /twice/],
    ["a voter that is a standby", { standbys: names("r1") }, /twice/],
    ["too few voters to decide", { voters: names("r0") }, /1 voters, but the group needs at least 2 voters/],
    [
      "too many replicas",
      { standbys: Array.from({ length: ROSTER_REPLICAS_MAX }, (_, i) => ReplicaId(`s${i}`)) },
      /more than the maximum of 64/,
    ],
  ]

  it.each(refused)("is rejected if it has %s", (_, change, why) => {
    expect(rejectionOf(change)).toMatch(why)
  })

  it.each(["client.c", "replica.r0", "operator.x", ""])("is rejected from the source %j", (source) => {
    expect(rejectionOf({}, source)).toMatch(/is not an operator/)
  })

  it("is accepted only from the first of two operators who change the same epoch", () => {
    const first = { ...next, voters: names("r0", "r1", "r4") }
    expect(rosterRejectionReason(first, { source: OPERATOR_SOURCE, current, quorum: 2 })).toBeUndefined()
    expect(rosterRejectionReason(next, { source: OPERATOR_SOURCE, current: first, quorum: 2 })).toMatch(
      /has epoch 2, expected 3/,
    )
  })
})

describe("isSameMembership", () => {
  it("compares voters and standbys separately, ignoring order", () => {
    const { voters, standbys } = next
    expect(isSameMembership(next, { voters: voters.toReversed(), standbys })).toBe(true)
    expect(isSameMembership(next, { voters: standbys, standbys: voters })).toBe(false)
    expect(isSameMembership(next, { voters: voters.slice(1), standbys })).toBe(false)
  })
})
