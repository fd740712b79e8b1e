import { getHeapStatistics, setFlagsFromString } from "node:v8"
import { expect, it, onTestFinished, vi } from "vitest"
import { paceHeapGrowth } from "../src/heap-growth.ts"

vi.mock(import("node:v8"))

it("lets the heap grow less while over a quarter of it is in use", () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const heap = { used_heap_size: 20, heap_size_limit: 256 }
  vi.mocked(getHeapStatistics).mockReturnValue(heap)
  paceHeapGrowth()
  for (const used of [60, 70, 200, 30]) {
    heap.used_heap_size = used
    vi.advanceTimersByTime(1000)
  }
  expect(vi.mocked(setFlagsFromString).mock.calls.flat()).toEqual(
    [100, 50, 100].map((percent) => `--heap-growing-percent=${percent}`),
  )
})
