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
    const logged: Array<object> = []
    const throttle = new EventThrottle((event) => void logged.push(event))
    for (let seq = 1; seq <= 20_000; seq++) throttle.handle(threw(seq))
    expect(logged).toEqual(Array.from({ length: 10 }, (_, i) => threw(i + 1)))
    vi.advanceTimersByTime(60_000)
    expect(logged.slice(10)).toEqual([{ ...threw(20_000), repeated: 19_990 }])
    throttle.handle(threw(20_001))
    throttle.close()
    expect(logged.slice(11)).toEqual([{ ...threw(20_001), repeated: 1 }])
  })

  it("are counted per target, and logged again after a quiet minute", () => {
    const logged: Array<object> = []
    const throttle = new EventThrottle((event) => void logged.push(event))
    for (let seq = 1; seq <= 10; seq++) throttle.handle(threw(seq))
    throttle.handle(threw(11, "remove"))
    expect(logged).toHaveLength(11)
    vi.advanceTimersByTime(120_000)
    throttle.handle(threw(12))
    expect(logged).toHaveLength(12)
    throttle.close()
  })

  it("are the only events that are throttled", () => {
    const logged: Array<object> = []
    const throttle = new EventThrottle((event) => void logged.push(event))
    for (let i = 0; i < 100; i++) throttle.handle({ event: "trusted", partition: 0 })
    expect(logged).toHaveLength(100)
  })
})
