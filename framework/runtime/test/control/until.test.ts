import { describe, expect, it } from "vitest"
import { until } from "../../src/control/until.ts"

describe("until", () => {
  it("returns the first value that is neither undefined nor false", async () => {
    const values = [undefined, false, 0, 1]
    expect(await until(() => values.shift(), { timeoutMs: 60_000 })).toBe(0)
  })

  it("reads once even without any time", async () => {
    let reads = 0
    expect(await until(() => ++reads, { timeoutMs: 0, isDone: () => false })).toBe(1)
  })

  it("returns the last value once the time is up, and pauses between reads", async () => {
    const startMs = performance.now()
    let reads = 0
    const last = await until(() => Promise.resolve(++reads), {
      timeoutMs: 100,
      intervalMs: 40,
      isDone: () => false,
    })
    expect(performance.now() - startMs).toBeGreaterThanOrEqual(100)
    expect(last).toBe(reads)
    expect(reads).toBeLessThanOrEqual(4)
  })

  it("rejects as soon as a read does", async () => {
    await expect(until(() => Promise.reject(new Error("lost")), { timeoutMs: 60_000 })).rejects.toThrow(
      "lost",
    )
  })
})
