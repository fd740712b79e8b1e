import { describe, expect, it } from "vitest"
import { Batcher } from "./batcher.ts"

describe("the call batcher", () => {
  it("batches the calls that arrive while a batch is in flight, and gives each its own result", async () => {
    const groups: Array<ReadonlyArray<number>> = []
    const doors: Array<() => void> = []
    const batcher = new Batcher(3, async (calls: ReadonlyArray<number>) => {
      groups.push(calls)
      await new Promise<void>((resolve) => doors.push(resolve))
      return calls.map((call) => 10 * call)
    })
    const first = [1, 2].map((call) => batcher.call(call))
    await Promise.resolve()
    const second = [3, 4, 5, 6].map((call) => batcher.call(call))
    doors.shift()?.()
    expect(await Promise.all(first)).toEqual([10, 20])
    doors.shift()?.()
    expect(await Promise.all(second.slice(0, 3))).toEqual([30, 40, 50])
    doors.shift()?.()
    expect(await Promise.all(second)).toEqual([30, 40, 50, 60])
    expect(groups).toEqual([[1, 2], [3, 4, 5], [6]])
  })

  it("rejects all calls of a failed batch, and continues with the next batch", async () => {
    let groups = 0
    const batcher = new Batcher(2, async (calls: ReadonlyArray<number>) => {
      if (groups++ === 0) throw new Error("no replica")
      return calls
    })
    const outcomes = await Promise.allSettled([1, 2, 3].map((call) => batcher.call(call)))
    expect(outcomes.map(({ status }) => status)).toEqual(["rejected", "rejected", "fulfilled"])
    expect(await batcher.call(4)).toBe(4)
  })
})
