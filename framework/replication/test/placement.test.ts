import { ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  placementObstacleOf,
  placementRulesOf,
  planPlacement,
  planPrimaries,
  type PoolMember,
  stateMachine,
} from "../src/index.ts"

const rules = placementRulesOf(stateMachine({ faults: 1, faultModel: "byzantine" }), 3)
type Voters = ReadonlyArray<ReadonlyArray<ReplicaId>>

const poolOf = (hosts: number, zones: number, workers = 1) =>
  Array.from({ length: hosts * workers }, (_, i) => {
    const host = Math.floor(i / workers)
    return { name: ReplicaId(`r${host}-${i % workers}`), host: `h${host}`, zone: `z${host % zones}` }
  })
const replan = (pool: ReadonlyArray<PoolMember>, before: Voters) =>
  planPlacement(
    pool,
    before.map((voters) => ({ voters, standbys: [] })),
    rules,
  )
const found = (pool: ReadonlyArray<PoolMember>, partitions: number) =>
  replan(
    pool,
    Array.from({ length: partitions }, () => []),
  )
const loadsOf = (pool: ReadonlyArray<PoolMember>, names: ReadonlyArray<string>) =>
  pool.map(({ name }) => names.filter((one) => one === name).length)
const copiesOf = (before: Voters, after: Voters) =>
  after.flatMap((voters, i) => voters.filter((one) => !before[i]?.includes(one))).length

describe("the placement of partitions", () => {
  it("has voters in different zones, evens out each zone, and is stable, after any change of the pool", async () => {
    const pools = fc
      .tuple(fc.integer({ min: 3, max: 12 }), fc.integer({ min: 3, max: 6 }), fc.integer({ min: 1, max: 3 }))
      .map((sizes) => poolOf(...sizes))
    await fc.assert(
      fc.property(pools, pools, fc.integer({ min: 1, max: 40 }), (first, pool, partitions) => {
        const plan = replan(pool, found(first, partitions))
        for (const voters of plan)
          expect(new Set(pool.filter(({ name }) => voters.includes(name)).map(({ zone }) => zone)).size).toBe(
            3,
          )
        for (const members of Map.groupBy(pool, ({ zone }) => zone).values()) {
          const loads = loadsOf(members, plan.flat())
          expect(Math.max(...loads) - Math.min(...loads)).toBeLessThanOrEqual(1)
        }
        expect(replan(pool, plan)).toEqual(plan)
      }),
    )
  })

  it.each([
    { from: 3, to: 9, zones: 3, copies: 72 },
    { from: 9, to: 6, zones: 3, copies: 36 },
    { from: 3, to: 4, zones: 9, copies: 27 },
    { from: 9, to: 6, zones: 9, copies: 36 },
  ])(
    "copies only the share of the hosts that come or go: $from to $to in $zones zones",
    ({ from, to, zones, copies }) => {
      const before = found(poolOf(from, zones), 36)
      const after = replan(poolOf(to, zones), before)
      expect(copiesOf(before, after)).toBe(copies)
      expect(new Set(loadsOf(poolOf(to, zones), after.flat()))).toEqual(new Set([108 / to]))
    },
  )

  it("changes as few partitions as it can, because each change pauses calls", () => {
    const before = found(poolOf(3, 3), 12)
    const after = replan(poolOf(6, 3), before)
    expect(after.filter((voters, i) => voters.join() !== before[i]?.join())).toHaveLength(6)
  })

  it("continues with the standby of an interrupted move", () => {
    const standbys = [ReplicaId("r3-0")]
    const rosters = found(poolOf(3, 3), 2).map((voters, i) => ({ voters, standbys: i === 1 ? standbys : [] }))
    expect(planPlacement(poolOf(4, 3), rosters, rules)[1]).toEqual(["r3-0", "r1-0", "r2-0"])
  })

  it("gives each of 768 workers one of 256 partitions", () => {
    const pool = poolOf(48, 3, 16)
    expect(new Set(loadsOf(pool, replan(pool, found(poolOf(3, 3), 256)).flat()))).toEqual(new Set([1]))
  })

  it("refuses too few zones or hosts", () => {
    expect(placementObstacleOf(poolOf(6, 2), rules)).toMatch(/one zone would hold 2 .* only 1/)
    expect(placementObstacleOf(poolOf(2, 2, 8), rules)).toMatch(/3 different hosts/)
  })
})

describe("the placement of primaries", () => {
  it("is even and stable", () => {
    const pool = poolOf(8, 8)
    const plan = found(pool, 16)
    const spread = (primaries: ReadonlyArray<ReplicaId>) =>
      planPrimaries(plan.map((candidates, i) => ({ candidates, primary: primaries[i] ?? ReplicaId("none") })))
    const primaries = spread(plan.map((voters) => voters.toSorted()[0]!))
    expect(new Set(loadsOf(pool, primaries))).toEqual(new Set([2]))
    expect(spread(primaries)).toEqual(primaries)
  })
})
