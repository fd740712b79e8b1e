import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import {
  RECENT_EXECUTIONS_MAX,
  RECENT_OUTCOME_BYTES_MAX,
  RecentExecutions,
} from "../../src/telemetry/traces/unsampled/recent-executions.ts"
import { runs } from "../../../core/test/runs.ts"

const executed = (outcomes: Uint8Array) => ({ count: 1, orderedMs: 5, startMs: 6, endMs: 7, outcomes })

describe("recent executions", () => {
  it("are found by position, and the oldest are evicted", () => {
    const recent = new RecentExecutions()
    for (let seq = 1; seq <= RECENT_EXECUTIONS_MAX + 3; seq++)
      recent.add(seq * 2, executed(Buffer.of(seq % 256)))
    expect([0, 1, 2, 6, 9].map((seq) => recent.find(seq))).toEqual(Array.from({ length: 5 }))
    for (const seq of [8, 2 * RECENT_EXECUTIONS_MAX, 2 * (RECENT_EXECUTIONS_MAX + 3)])
      expect(recent.find(seq)).toEqual({ ...executed(Buffer.of((seq / 2) % 256)), told: new Set() })
  })

  it("remember which commands were traced, until evicted", () => {
    const recent = new RecentExecutions()
    recent.add(1, executed(Buffer.of()))
    recent.find(1)?.told.add(3)
    expect(recent.find(1)?.told).toEqual(new Set([3]))
    for (let seq = 2; seq <= RECENT_EXECUTIONS_MAX + 1; seq++) recent.add(seq, executed(Buffer.of()))
    recent.add(1, executed(Buffer.of()))
    expect(recent.find(1)?.told).toEqual(new Set())
  })

  it("drop the oldest outcomes at the byte limit", () => {
    const recent = new RecentExecutions()
    const quarter = Buffer.alloc(RECENT_OUTCOME_BYTES_MAX / 4)
    for (let seq = 1; seq <= 6; seq++) recent.add(seq, executed(quarter))
    expect([1, 2, 3, 4, 5, 6].map((seq) => recent.find(seq)?.outcomes !== undefined)).toEqual([
      false,
      false,
      true,
      true,
      true,
      true,
    ])
    recent.add(7, executed(Buffer.alloc(RECENT_OUTCOME_BYTES_MAX + 1)))
    recent.add(8, executed(quarter))
    expect([6, 7, 8].map((seq) => recent.find(seq)?.outcomes !== undefined)).toEqual([true, false, true])
  })

  it("keep outcomes intact or not at all, for any sequence of sizes", async () => {
    const sizes = fc.array(fc.integer({ min: 0, max: Math.floor(RECENT_OUTCOME_BYTES_MAX / 3) }), {
      minLength: 1,
      maxLength: 40,
    })
    const law = fc.property(sizes, (lengths) => {
      const recent = new RecentExecutions()
      let kept = 0
      for (const [i, length] of lengths.entries()) recent.add(i + 1, executed(Buffer.alloc(length, i)))
      for (const [i, length] of lengths.entries()) {
        const { outcomes } = recent.find(i + 1) ?? {}
        if (outcomes === undefined) continue
        kept += length
        expect(outcomes.length === length && outcomes.every((byte) => byte === i)).toBe(true)
      }
      // At most a third is wasted, when an outcome does not fit before the end of the ring buffer.
      const all = lengths.reduce((sum, length) => sum + length, 0)
      expect(kept).toBeGreaterThan(Math.min(all, RECENT_OUTCOME_BYTES_MAX / 3) - 1)
    })
    await fc.assert(law, { numRuns: runs(30) })
  })

  it("keep their full byte capacity after wrapping around", () => {
    const recent = new RecentExecutions()
    const part = Buffer.alloc(RECENT_OUTCOME_BYTES_MAX / 1024)
    for (let seq = 1; seq <= 3 * RECENT_EXECUTIONS_MAX; seq++) recent.add(seq, executed(part))
    const last = 3 * RECENT_EXECUTIONS_MAX
    expect([last - 1024, last - 1023, last].map((seq) => recent.find(seq)?.outcomes !== undefined)).toEqual([
      false,
      true,
      true,
    ])
  })
})
