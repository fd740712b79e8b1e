import { digest } from "@lockstep/core"
import { expect, it } from "vitest"
import { ShutdownHandoverTimer } from "../../src/replica/graceful-leave.ts"

const stated = digest(Buffer.from("build"))
const build = { stated, own: stated, executes: true, since: 0, differences: [] }

it.each([
  ["is silent", 0, 2000],
  ["delivers entries for 5 s", 5000, 7000],
  ["never stops delivering entries", Infinity, 11_500],
])("limits the wait of a replica that may not leave while its log %s", (_, busyMs, expectedMs) => {
  const timer = new ShutdownHandoverTimer(0, 10_000)
  let nowMs = 0
  while (timer.isNeeded({ build, mayLeave: false, applied: Math.min(nowMs, busyMs) / 500 }, nowMs))
    nowMs += 500
  expect(nowMs).toBe(expectedMs)
})
