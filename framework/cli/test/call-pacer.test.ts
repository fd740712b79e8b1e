import { InvalidArgument, NotEnoughReplicas, OutcomeUnknown, Overloaded } from "@lockstep/core"
import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { CallPacer } from "../src/data/call-pacer.ts"

const sleep = (ms: number) => new Promise((resolve) => void setTimeout(resolve, ms))
vi.mock("node:timers/promises", () => ({ setTimeout: (ms: number) => sleep(ms) }))
beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const PATIENCE_MS = 10_000
const unknown = () =>
  new OutcomeUnknown({ needed: 2, testimonies: [], missing: [], command: undefined, detail: "Too few." }, "")

/** Runs calls to their end in virtual time. */
async function settle(calls: ReadonlyArray<Promise<unknown>>) {
  const all = Promise.allSettled(calls)
  await vi.runAllTimersAsync()
  return all
}

it("keeps a slow group's queue short, however long all calls take together", async () => {
  const pacer = new CallPacer({ patienceMs: PATIENCE_MS, resume: () => expect.fail("no call times out") })
  let [freeAtMs, longestMs] = [0, 0]
  const call = () => {
    freeAtMs = Math.max(freeAtMs, performance.now()) + 10
    longestMs = Math.max(longestMs, freeAtMs - performance.now())
    return sleep(freeAtMs - performance.now())
  }
  const results = await settle(Array.from({ length: 3000 }, () => pacer.send(call)))
  expect(results.filter(({ status }) => status === "rejected")).toEqual([])
  expect(longestMs).toBeLessThan(PATIENCE_MS)
  expect(freeAtMs).toBeLessThan(31_000)
})

it("sends many calls at once to a fast group", async () => {
  const pacer = new CallPacer({ patienceMs: PATIENCE_MS, resume: () => expect.fail("no call times out") })
  await settle(Array.from({ length: 4000 }, () => pacer.send(() => sleep(10))))
  expect(performance.now()).toBeLessThan(100)
})

it("repeats a refused call, and only ever resumes one whose outcome was unknown", async () => {
  const first = unknown()
  const call = vi
    .fn<() => Promise<unknown>>()
    .mockRejectedValueOnce(new NotEnoughReplicas("One is down"))
    .mockRejectedValueOnce(first)
  const resume = vi
    .fn<() => Promise<unknown>>()
    .mockRejectedValueOnce(new Overloaded("Busy"))
    .mockResolvedValue(7)
  const pacer = new CallPacer({ patienceMs: PATIENCE_MS, resume })
  expect(await settle([pacer.send(call)])).toEqual([{ status: "fulfilled", value: 7 }])
  expect([call.mock.calls.length, resume.mock.calls]).toEqual([2, [[first], [first]]])
})

it("gives up only once the group has answered nothing for its whole patience", async () => {
  const error = unknown()
  const pacer = new CallPacer({
    patienceMs: PATIENCE_MS,
    resume: () => Promise.reject(new Overloaded("Busy")),
  })
  const others = [8000, 16_000].map((ms) => pacer.send(() => sleep(ms)))
  const [stuck] = await settle([pacer.send(() => Promise.reject(error)), ...others])
  expect(stuck).toEqual({ status: "rejected", reason: error })
  expect(performance.now()).toBe(16_000 + PATIENCE_MS)
})

it("passes any other error on at once", async () => {
  const error = new InvalidArgument("Account/write", "no such field")
  const pacer = new CallPacer({ patienceMs: PATIENCE_MS, resume: () => expect.fail("nothing is resumed") })
  await expect(pacer.send(() => Promise.reject(error))).rejects.toBe(error)
})
