import type { Outcome } from "@lockstep/core"
import { expect, it } from "vitest"
import { withoutPostponedOutcomes, SendWindow } from "../../src/client/send-window.ts"

/** Returns a window, and a function that counts the batches it admits when all replies are expected soon. */
function windowOf(max: number) {
  const window = new SendWindow(max)
  const size = (): number => {
    let inFlight = 0
    while (window.admits(inFlight, () => inFlight)) inFlight++
    return inFlight
  }
  return { window, size }
}

const one = (): number => 1
const none = (): number => 0

it("halves the window when a batch is fully postponed, and grows it by one for each executed batch", () => {
  const { window, size } = windowOf(64)
  expect(size()).toBe(64)
  window.handleReply(0, () => 40)
  expect(size()).toBe(20)
  window.handleReply(1, () => 19)
  expect(size()).toBe(21)
  window.handleReply(0, none)
  expect(size()).toBe(1)
  for (let i = 0; i < 100; i++) window.handleReply(1, none)
  expect(size()).toBe(64)
})

it("lets batches pass stalled ones, up to the maximum", () => {
  const { window } = windowOf(64)
  window.handleReply(0, none)
  expect(window.admits(63, none)).toBe(true)
  expect(window.admits(63, one)).toBe(false)
  expect(window.admits(64, none)).toBe(false)
})

it("reports a full session when batches keep being postponed and no other reply is expected soon", () => {
  const { window } = windowOf(64)
  expect(window.handleReply(0, one)).toBe(false)
  expect(window.handleReply(0, none)).toBe(false)
  expect(window.handleReply(0, none)).toBe(true)
  expect(window.handleReply(0, none)).toBe(false) // the next session is not full yet
  expect(window.handleReply(1, none)).toBe(false)
  expect(window.handleReply(0, none)).toBe(false)
})

it("separates executed outcomes from postponed ones", () => {
  const done: Outcome = { _tag: "Returned", value: 1 }
  const postponed: Outcome = { _tag: "Refused", reason: "Postponed", detail: "" }
  expect(withoutPostponedOutcomes([done, done])).toEqual([done, done])
  expect(withoutPostponedOutcomes([done, postponed, postponed])).toEqual([done])
  expect(withoutPostponedOutcomes([postponed])).toEqual([])
})

it("asks for a new session if each postponed batch takes so long that the next one is already sent", () => {
  const window = new SendWindow(4)
  expect([3, 2, 1, 1].map((others) => window.handleReply(0, () => others))).toEqual([
    false,
    false,
    false,
    true,
  ])
})
