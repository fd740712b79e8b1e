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
    const health = new VoterHealth()
    health.decided([third], 100)
    expect(health.margin(quorum, 100 + LATE_VOTE_MS_MAX)).toBe(1)
    health.decided([third], 100 + LATE_VOTE_MS_MAX)
    expect(health.margin(quorum, 101 + LATE_VOTE_MS_MAX)).toBe(0)
    health.matched(third)
    expect(health.margin(quorum, 101 + LATE_VOTE_MS_MAX)).toBe(1)
  })

  it("excludes a dissenting voter until it matches again", () => {
    const health = new VoterHealth()
    health.decided([], 0)
    health.differed(third)
    expect(health.margin(quorum, 0)).toBe(0)
    health.matched(third)
    expect(health.margin(quorum, 0)).toBe(1)
  })

  it("is reset by clear()", () => {
    const health = new VoterHealth()
    health.decided([], 0)
    health.differed(third)
    health.clear()
    expect(health.margin(quorum, 0)).toBeUndefined()
    health.decided([], 0)
    expect(health.margin(quorum, 0)).toBe(1)
  })
})
