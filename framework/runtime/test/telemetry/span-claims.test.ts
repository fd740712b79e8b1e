import { afterEach, beforeEach, expect, it, vi } from "vitest"
import { SpanClaims } from "../../src/telemetry/traces/span-claims.ts"

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const span = {
  name: "send",
  trace: `00-${"a".repeat(32)}-${"b".repeat(16)}-01`,
  parent: undefined,
  startMs: 0,
  endMs: 0,
}

function threeReplicas() {
  const [exporters, silent] = [new Array<number>(), new Set<number>()]
  const replicas: ReadonlyArray<SpanClaims> = [0, 1, 2].map(
    (rank) =>
      new SpanClaims({
        rank: () => rank,
        exportSpan: () => exporters.push(rank),
        broadcast(notice) {
          if (!silent.has(rank)) for (const peer of replicas.toSpliced(rank, 1)) peer.receive(notice)
        },
      }),
  )
  const make = async (ranks: ReadonlyArray<number>, thenMs: number): Promise<void> => {
    for (const rank of ranks) replicas[rank]?.offer(span)
    await vi.advanceTimersByTimeAsync(thenMs)
  }
  return { replicas, exporters, silent, make }
}

it("lets only the first voter export a span, and then forgets the span", async () => {
  const { exporters, make } = threeReplicas()
  await make([1, 0, 2], 0)
  expect(exporters).toEqual([0])
  await make([], 70_000)
  expect([exporters, vi.getTimerCount()]).toEqual([[0], 0])
})

it("lets the next voter export a span that the first makes too late", async () => {
  const { exporters, make } = threeReplicas()
  await make([1, 2], 30_000)
  await make([0], 30_000)
  expect(exporters).toEqual([1])
})

it("repeats a span whose exporter dies while its SDK may still hold it", async () => {
  const { exporters, silent, make } = threeReplicas()
  await make([0, 1, 2], 4000)
  silent.add(0)
  await make([], 30_000)
  expect(exporters).toEqual([0, 1])
})

it.each([
  [[0, 1, 2], 0],
  [[1, 2], 2],
])("exports a span of %j once if all replicas stop", async (makers, exporter) => {
  const { replicas, exporters, make } = threeReplicas()
  await make(makers, 0)
  for (const replica of replicas.toReversed()) replica.close()
  expect(exporters).toEqual([exporter])
})
