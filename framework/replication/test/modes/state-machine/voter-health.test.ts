import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { LATE_VOTE_MS_MAX, VoterHealth } from "../../../src/modes/state-machine/voter-health.ts"

const third = ReplicaId("r2")
const quorum = { needed: 2, replicas: [ReplicaId("r0"), ReplicaId("r1"), third] }

describe("the vote margin", () => {
  it("is unknown before the first decision", () => {
    expect(new VoterHealth().margin(quorum, 0)).toBeUndefined()
  })

  it("counts a voter while its vote may only be late, and again once it arrives", () => {
    const owed = new VoterHealth()
    owed.decided([third], 100)
    expect(owed.margin(quorum, 100 + LATE_VOTE_MS_MAX)).toBe(1)
    owed.decided([third], 100 + LATE_VOTE_MS_MAX)
    expect(owed.margin(quorum, 101 + LATE_VOTE_MS_MAX)).toBe(0)
    owed.matched(third)
    expect(owed.margin(quorum, 101 + LATE_VOTE_MS_MAX)).toBe(1)
  })

  it("excludes a dissenting voter until it matches again", () => {
    const owed = new VoterHealth()
    owed.decided([], 0)
    owed.differed(third)
    expect(owed.margin(quorum, 0)).toBe(0)
    owed.matched(third)
    expect(owed.margin(quorum, 0)).toBe(1)
  })

  it("is reset by clear()", () => {
    const owed = new VoterHealth()
    owed.decided([], 0)
    owed.differed(third)
    owed.clear()
    expect(owed.margin(quorum, 0)).toBeUndefined()
    owed.decided([], 0)
    expect(owed.margin(quorum, 0)).toBe(1)
  })
})
