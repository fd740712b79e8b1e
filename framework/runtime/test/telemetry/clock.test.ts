import { afterEach, describe, expect, it, vi } from "vitest"
import { toWallClockMs } from "../../src/telemetry/traces/clock.ts"

const ORIGIN_MS = 1_700_000_000_000

/** Replaces both clocks. The process pauses for `pauseMs` after each reading. */
function machine() {
  const clocks = { originMs: ORIGIN_MS, monotonicMs: 1000, pauseMs: 0 }
  const read = () => (clocks.monotonicMs += clocks.pauseMs) - clocks.pauseMs
  vi.spyOn(performance, "now").mockImplementation(read)
  vi.spyOn(Date, "now").mockImplementation(() => Math.floor(clocks.originMs + read()))
  expect(toWallClockMs(0)).toBe(ORIGIN_MS)
  return clocks
}

afterEach(() => void vi.restoreAllMocks())

describe("a span's time", () => {
  it.each([0.3, 11, 5000])("stays the same if the process pauses for %d ms between two clocks", (pauseMs) => {
    machine().pauseMs = pauseMs
    expect([toWallClockMs(10), toWallClockMs(30)]).toEqual([ORIGIN_MS + 10, ORIGIN_MS + 30])
  })

  it.each([-60_000, -3, 3, 60_000])("follows a change of the system clock by %d ms", (changeMs) => {
    machine().originMs += changeMs
    expect(toWallClockMs(10)).toBe(ORIGIN_MS + changeMs + 10)
  })
})
