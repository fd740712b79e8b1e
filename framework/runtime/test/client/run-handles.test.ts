import { formatRunId } from "@lockstep/actor"
import { Forbidden, InvalidArgument, Overloaded } from "@lockstep/core"
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest"
import { provenQuorumOf } from "../../src/client/contract-watch.ts"
import { RunHandles } from "../../src/client/run-handles.ts"

const address = { group: "main", type: "shop/Order", key: "a b", token: "0".repeat(20) }
const id = formatRunId(address)
const silent = (): Promise<never> => new Promise(() => undefined)

describe("the wait for a result", () => {
  beforeEach(() => void vi.useFakeTimers())
  afterEach(() => void vi.useRealTimers())

  it("polls at once, then after a fifth of the time waited, and outlasts an outage", async () => {
    const [sinceMs, times] = [performance.now(), Array<number>()]
    const run = new RunHandles().handleOf(id, async () => {
      const waitedMs = performance.now() - sinceMs
      times.push(waitedMs)
      if (waitedMs >= 60_000) return { endedMs: 1, result: 7 }
      if (waitedMs > 500) throw new Overloaded("The group is down")
      return {}
    })
    const result = run.result()
    await vi.advanceTimersByTimeAsync(62_000)
    expect(await result).toBe(7)
    // A fake `setImmediate` adds 1 ms to each delay.
    expect(times.slice(0, 3)).toEqual([0, 2, 4])
    const second = times.findIndex((ms) => ms >= 1000)
    expect(Number(times[second + 1]) / Number(times[second])).toBeCloseTo(1.2)
    expect(Number(times.at(-1)) - Number(times.at(-2))).toBe(2001)
  })

  it("sends the polls that are due together in one batch", async () => {
    const [runs, batches] = [new RunHandles(), Array<number>()]
    let queued = 0
    const send = async (): Promise<object> => {
      if (queued++ === 0) void Promise.resolve().then(() => (batches.push(queued), (queued = 0)))
      return batches.length === 0 ? {} : { endedMs: 1 }
    }
    const results = Promise.all([1, 2, 3].map(() => runs.handleOf(id, send).result()))
    await vi.advanceTimersByTimeAsync(10)
    await results
    expect(batches).toEqual([3, 3])
  })

  it("ends at an error that will not pass", async () => {
    const run = new RunHandles().handleOf(id, () => Promise.reject(new Forbidden("Order", "not allowed")))
    await expect(run.result()).rejects.toThrow(Forbidden)
  })

  it.each([
    ["during a poll", silent],
    ["between polls", async () => ({})],
  ])("ends at an abort or a close %s, and leaves no timer", async (_, send) => {
    const [runs, wait] = [new RunHandles(), new AbortController()]
    const run = runs.handleOf(id, send)
    const ended = Promise.allSettled([run.result({ signal: wait.signal }), run.result()])
    await vi.advanceTimersByTimeAsync(100)
    wait.abort("enough")
    runs.close()
    expect(await ended).toMatchObject([
      { reason: "enough" },
      { reason: { message: expect.stringContaining("The run goes on") } },
    ])
    expect(vi.getTimerCount()).toBe(0)
  })
})

it.each([
  "",
  undefined,
  `${id}\n`,
  formatRunId({ ...address, group: "a.>" }),
  formatRunId({ ...address, key: "k".repeat(1200) }),
])("refuses the invalid id number %#", (text) => {
  expect(() => new RunHandles().handleOf(text as string, silent)).toThrow(InvalidArgument) // as JavaScript may call it
})

it("a caller without the class lowers its quorum only if a correct replica says so", () => {
  const none = undefined
  expect(provenQuorumOf([none, none, none], 3)).toBe(2)
  expect(provenQuorumOf([1, none, none], 3)).toBe(2) // a liar, while the others are down
  expect(provenQuorumOf([1, 1, none], 3)).toBe(1)
  expect(provenQuorumOf([1, 1, 3, 3, 3], 5)).toBe(3)
  expect(provenQuorumOf([1, 2, 2, none, none], 5)).toBe(2)
})
