import type { HostEvent } from "lockstep"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { EventThrottle } from "../src/event-throttle.ts"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const threw = (seq: number, method = "add"): HostEvent => ({
  event: "actor-threw",
  target: `Cart/${method}`,
  seq,
  error: `TypeError: no item ${seq}\n    at Cart.${method} (cart.js:7:9)\n    at run`,
})

describe("repeated failures", () => {
  it("are logged ten times, and then once a minute with a count", () => {
    const told: Array<object> = []
    const repeats = new EventThrottle((event) => void told.push(event))
    for (let seq = 1; seq <= 20_000; seq++) repeats.handle(threw(seq))
    expect(told).toEqual(Array.from({ length: 10 }, (_, i) => threw(i + 1)))
    vi.advanceTimersByTime(60_000)
    expect(told.slice(10)).toEqual([{ ...threw(20_000), repeated: 19_990 }])
    repeats.handle(threw(20_001))
    repeats.close()
    expect(told.slice(11)).toEqual([{ ...threw(20_001), repeated: 1 }])
  })

  it("are counted per target, and logged again after a quiet minute", () => {
    const told: Array<object> = []
    const repeats = new EventThrottle((event) => void told.push(event))
    for (let seq = 1; seq <= 10; seq++) repeats.handle(threw(seq))
    repeats.handle(threw(11, "remove"))
    expect(told).toHaveLength(11)
    vi.advanceTimersByTime(120_000)
    repeats.handle(threw(12))
    expect(told).toHaveLength(12)
    repeats.close()
  })

  it("are the only events that are throttled", () => {
    const told: Array<object> = []
    const repeats = new EventThrottle((event) => void told.push(event))
    for (let i = 0; i < 100; i++) repeats.handle({ event: "trusted", partition: 0 })
    expect(told).toHaveLength(100)
  })
})
