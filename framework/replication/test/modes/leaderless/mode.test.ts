import { ReplicaId } from "@lockstep/core"
import { crdt, leaderless, type ReadsOf } from "@lockstep/replication"
import { describe, expect, expectTypeOf, it } from "vitest"
import {
  hashRangeOfActor,
  HASH_RANGE_COUNT,
  PlacementRing,
} from "../../../src/modes/leaderless/placement-ring.ts"
import { quorumRulesOf } from "../../../src/modes/leaderless/rules.ts"

const conflicts = crdt()

describe("the quorum settings n, r and w", () => {
  it("are explained in a hint, with a warning if quorums do not overlap", () => {
    const { hint, warning } = leaderless({ n: 3, r: 2, w: 2, conflicts })
    expect(hint).toMatch(/survive the loss of 1.*overlap \(2 \+ 2 > 3\).*not atomic: use stateMachine/)
    expect(warning).toBeUndefined()
    expect(leaderless({ n: 3, r: 1, w: 2, conflicts }).warning).toContain("r + w = 3 is not above n = 3")
    expect(leaderless({ n: 3, r: 2, w: 2, conflicts, sloppy: true }).hint).toContain("sloppy quorums")
  })

  it.each([{ r: 4 }, { w: 4 }, { w: 0 }, { r: 1.5 }, { n: 65 }])("are rejected with %o", (wrong) => {
    expect(() => leaderless({ n: 3, r: 2, w: 2, conflicts, ...wrong })).toThrow(
      `\`${Object.keys(wrong)[0]}\` must be an integer from 1 to `,
    )
  })

  it("determine whether linearizable reads are offered, at run time and in the types", () => {
    const offered = leaderless({ n: 3, r: 1, w: 3, conflicts })
    const others = [
      leaderless({ n: 3, r: 1, w: 2, conflicts }),
      leaderless({ n: 4, r: 3, w: 2, conflicts }),
      leaderless({ n: 3, r: 2, w: 2, conflicts, sloppy: true }),
    ] as const
    expectTypeOf<ReadsOf<typeof offered>>().toEqualTypeOf<"eventual" | "linearizable">()
    expectTypeOf<ReadsOf<(typeof others)[number]>>().toEqualTypeOf<"eventual">()
    expect(offered.traits.reads).toContain("linearizable")
    expect(others.flatMap(({ traits }) => traits.reads)).not.toContain("linearizable")
  })
})

function owners(replicas: number) {
  const voters = Array.from({ length: replicas }, (_, i) => ReplicaId(`r${i}`))
  const ring = new PlacementRing(voters, quorumRulesOf({ n: 3, r: 2, w: 2, conflicts }))
  return Array.from({ length: HASH_RANGE_COUNT }, (_, range) => ring.route(range).owners)
}

describe("the placement ring", () => {
  it("gives each replica a roughly equal share", () => {
    const shares = [...Map.groupBy(owners(8).flat(), String).values()].map(({ length }) => length / 96)
    expect(shares.filter((share) => share > 0.8 && share < 1.2)).toHaveLength(8)
  })

  it("moves ranges only to an added replica", () => {
    const before = owners(5)
    const added = owners(6).flatMap((all, range) => all.filter((owner) => !before[range]?.includes(owner)))
    expect(new Set(added)).toEqual(new Set(["r5"]))
  })

  it("matches a golden placement that must never change", () => {
    const range = hashRangeOfActor("actor\0Session\0s1")
    expect(`${range}: ${owners(5)[range]?.join()}`).toMatchInlineSnapshot(`"17: r4,r0,r1"`)
  })
})
