import { type FaultModel, voteRequirementFor } from "@lockstep/core"
import { describe, expect, it } from "vitest"

describe("a quorum", () => {
  it.for([
    [0, "byzantine", 1, 1],
    [1, "byzantine", 3, 2],
    [2, "byzantine", 5, 3],
    [10, "byzantine", 21, 11],
    [0, "crash", 1, 1],
    [1, "crash", 2, 1],
    [2, "crash", 3, 1],
    [10, "crash", 11, 1],
  ] as const)("for %i %s faults is %i replicas and %i votes", ([faults, model, replicas, votes]) => {
    expect(voteRequirementFor(faults, model)).toEqual({ replicas, votes })
  })

  it("can be reached by the correct replicas alone, and never by the faulty ones alone", () => {
    for (let faults = 0; faults <= 10; faults++) {
      const { replicas, votes } = voteRequirementFor(faults, "byzantine")
      expect(replicas - faults).toBeGreaterThanOrEqual(votes)
      expect(votes).toBeGreaterThan(faults)
      expect(voteRequirementFor(faults, "crash").replicas).toBeGreaterThan(faults)
    }
  })

  it.for([-1, 0.5, 11, NaN, Infinity, "1" as never, 1n as never, undefined as never])(
    "for %s faults is rejected with the allowed range",
    (faults) => {
      expect(() => voteRequirementFor(faults, "byzantine")).toThrow(RangeError)
      expect(() => voteRequirementFor(faults, "crash")).toThrow(/integer from 0 to 10, got /)
    },
  )

  it.for(["omission", "", undefined])("for the fault model %s is rejected", (model) => {
    expect(() => voteRequirementFor(1, model as FaultModel)).toThrow(
      /`faultModel` must be "byzantine" or "crash", got/,
    )
  })
})
