import { expect, it } from "vitest"
import { TickScheduler } from "../../../src/modes/state-machine/tick-scheduler.ts"

it("repeats a lost tick, although the log keeps delivering entries at which no timer fires", () => {
  const ticks = new TickScheduler()
  const sentAt = Array.from({ length: 30 }, (_, second) => second).filter((second) => {
    ticks.observeClock({ monotonicMs: 1000 * second, wallMs: 1000 * second })
    ticks.observeEntry(1000 * second)
    return ticks.takeDelayMs(0, 0) === 0
  })
  expect(sentAt).toEqual([0, 20])
})
