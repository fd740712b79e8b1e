import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { ActivityRecorder, WATCH_MS } from "../../src/telemetry/activity/activity-recorder.ts"

const CALL = {
  id: "",
  type: "T",
  key: "k",
  method: "m",
  caller: "c",
  kind: "command",
  durationMs: 1,
} as const

beforeEach(() => void vi.useFakeTimers({ now: 1_000_000 }))
afterEach(() => void vi.useRealTimers())

describe("the recorder of a replica's activity", () => {
  it("is watched from a query until nobody has asked for a while", () => {
    const recorder = new ActivityRecorder({ isAlwaysWatched: false, isShared: false })
    expect(recorder.isWatched).toBe(false)
    recorder.reportActors()
    expect([recorder.isWatched, recorder.isRecording]).toEqual([true, false])
    recorder.report(0)
    vi.advanceTimersByTime(WATCH_MS - 1)
    expect(recorder.isWatched).toBe(true)
    vi.advanceTimersByTime(1)
    expect(recorder.isWatched).toBe(false)
    vi.advanceTimersByTime(60_000)
    expect(recorder.report(0).seconds).toEqual([]) // no figures for the time in which nobody watched
  })

  it("counts a burst exactly, keeps a bounded sample, and reports it once", () => {
    const recorder = new ActivityRecorder({ isAlwaysWatched: true, isShared: false })
    const timeMs = Date.now()
    for (let i = 0; i < 20_000; i++)
      if (recorder.count(timeMs)) recorder.addCall({ ...CALL, timeMs, outcome: "returned" }, 2)
    vi.advanceTimersByTime(1)
    const { calls, seconds, clockMs } = recorder.report(0)
    expect(calls).toHaveLength(200)
    expect(seconds).toEqual([
      {
        second: 1000,
        calls: 20_000,
        partitions: [[0, 20_000]],
        isSampled: true,
        failed: 0,
        latencies: [[2, 1000]],
      },
    ])
    expect(recorder.report(clockMs)).toMatchObject({ calls: [], seconds: [] })
  })
})

it("finds a busy actor wherever its calls are in a batch, names none by chance, and forgets it", () => {
  const recorder = new ActivityRecorder({ isAlwaysWatched: true, isShared: false })
  for (let i = 0; i < 1_000_000; i++) recorder.actors.count(3, "T", i % 100 >= 60 ? "hot" : `k${i}`)
  vi.advanceTimersByTime(2000)
  const { actors } = recorder.report(0)
  expect(actors).toMatchObject([{ partition: 3, type: "T", key: "hot" }])
  expect(Math.abs((actors[0]?.callsPerSecond ?? 0) - 200_000)).toBeLessThan(90_000) // six standard deviations
  for (let i = 0; i < 2; i++) {
    vi.advanceTimersByTime(5000)
    recorder.report(0)
  }
  expect(recorder.report(0).actors).toEqual([])
})
