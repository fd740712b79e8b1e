import { expect, it } from "vitest"
import { R0, World } from "./world.ts"

it("fires each of 100,000 timers that are due together once, with callers' commands in between", () => {
  const world = new World()
  const { near } = world
  near.do("a", { spread: 100_000, at: near.nowMs + 60_000 })
  near.log.late = [] // holds the ticks back, so that only the callers' entries fire timers
  world.advance(60_000)
  for (let i = 1; i <= 10; i++) {
    near.do("caller", { note: String(i) })
    expect(near.outbox.timers.size).toBe(100_000 - 1000 * i)
  }
  near.arrive()
  const { messaging, actors } = near.replica(R0).status
  expect([messaging?.().executed, actors, near.outbox.timers.size]).toEqual([100_000, 100_002, 0])
  expect(near.texts("caller")).toHaveLength(10)
})
