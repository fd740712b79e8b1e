import { describe, expect, it, vi } from "vitest"
import { TimeSlicer } from "../../src/timing/time-slicer.ts"

/** Duration of one unit of work on the fake clock. */
const PART_MS = 0.5

function parts(count: number) {
  let nowMs = 0
  vi.spyOn(performance, "now").mockImplementation(() => nowMs)
  let done = 0
  const part = (): boolean => {
    nowMs += PART_MS
    return ++done === count
  }
  return { part, done: () => done, rest: (ms: number) => void (nowMs += ms) }
}

describe("TimeSlicer", () => {
  it("runs for as long as other work ran since the last slice, but at least one unit", () => {
    const work = parts(100)
    const slicer = new TimeSlicer()
    slicer.runSlice(work.part)
    expect(work.done()).toBe(1)
    work.rest(4)
    expect(slicer.runSlice(work.part)).toBe(false)
    expect(work.done()).toBe(1 + 4 / PART_MS)
    vi.restoreAllMocks()
  })

  it("yields after five milliseconds, however long other work ran", () => {
    const work = parts(100)
    const slicer = new TimeSlicer()
    work.rest(10_000)
    slicer.runSlice(work.part)
    expect(work.done()).toBe(5 / PART_MS)
    vi.restoreAllMocks()
  })

  it("stops after the last unit", () => {
    const work = parts(3)
    const slicer = new TimeSlicer()
    work.rest(10_000)
    expect(slicer.runSlice(work.part)).toBe(true)
    expect(work.done()).toBe(3)
    vi.restoreAllMocks()
  })
})
