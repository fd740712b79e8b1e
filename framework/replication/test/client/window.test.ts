import type { Outcome } from "@lockstep/core"
import { expect, it } from "vitest"
import { executedOutcomesOf, SendWindow } from "../../src/client/send-window.ts"

/** A window, and how many batches it admits where the answers of all are to come soon. */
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

it("halves the batches in flight where nothing of one was executed, and adds one for each that was", () => {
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

it("lets others by what is stuck, as many as fit in at all", () => {
  const { window } = windowOf(64)
  window.handleReply(0, none)
  expect(window.admits(63, none)).toBe(true)
  expect(window.admits(63, one)).toBe(false)
  expect(window.admits(64, none)).toBe(false)
})

it("tells that a session stays full once nothing is executed although no other answer is to come soon", () => {
  const { window } = windowOf(64)
  expect(window.handleReply(0, one)).toBe(false)
  expect(window.handleReply(0, none)).toBe(false)
  expect(window.handleReply(0, none)).toBe(true)
  expect(window.handleReply(0, none)).toBe(false) // the next session is not full yet
  expect(window.handleReply(1, none)).toBe(false)
  expect(window.handleReply(0, none)).toBe(false)
})

it("tells what was executed from what is postponed", () => {
  const done: Outcome = { _tag: "Returned", value: 1 }
  const postponed: Outcome = { _tag: "Refused", reason: "Postponed", detail: "" }
  expect(executedOutcomesOf([done, done])).toEqual([done, done])
  expect(executedOutcomesOf([done, postponed, postponed])).toEqual([done])
  expect(executedOutcomesOf([postponed])).toEqual([])
})
