import { ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { runs } from "../../../core/test/runs.ts"
import { compareHlcTimestamps, HybridClock, type HlcTimestamp, WriterId } from "../../src/crdt/index.ts"

const [a, b] = [WriterId(ReplicaId("a"), "1"), WriterId(ReplicaId("b"), "1")]

describe("a hybrid clock", () => {
  it("exceeds every stamp it has issued or observed, and tracks the wall clock", async () => {
    const wall = fc.double({ min: 0, max: 20, noNaN: true })
    const heard = fc.record({ ms: fc.nat(20), count: fc.nat(3), writer: fc.constant(b) })
    const law = fc.property(fc.array(fc.tuple(wall, fc.option(heard))), (steps) => {
      const clock = new HybridClock(a)
      let last: HlcTimestamp = { ms: 0, count: 0, writer: a }
      let latestMs = 0
      for (const [wallMs, stamp] of steps) {
        if (stamp !== null) clock.observe(stamp)
        const next = clock.tick(wallMs)
        expect(compareHlcTimestamps(next, last)).toBeGreaterThan(0)
        expect(compareHlcTimestamps(next, stamp ?? last)).toBeGreaterThan(0)
        latestMs = Math.max(latestMs, Math.floor(wallMs), stamp?.ms ?? 0)
        expect(next.ms).toBe(latestMs)
        last = next
      }
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("flags a stamp that is further ahead than the clock error bound", () => {
    const clock = new HybridClock(a, { clockErrorMs: 500 })
    const at = (ms: number): HlcTimestamp => ({ ms, count: 0, writer: b })
    expect(clock.isTooFarAhead(at(1500), 1000)).toBe(false)
    expect(clock.isTooFarAhead(at(1501), 1000)).toBe(true)
  })
})
