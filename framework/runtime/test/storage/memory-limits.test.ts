import { spawnSync } from "node:child_process"
import { totalmem } from "node:os"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import {
  defaultActorBytesMax,
  actorHeadroomOf,
  measurementLifetimeMs,
  processMemoryLimits,
} from "../../src/storage/memory-limits.ts"

const MiB = 1024 ** 2
const GiB = 1024 ** 3

describe("resident actors", () => {
  it.each<readonly [what: string, partitions: number, heap: number, container: number, expected: number]>([
    ["a large heap", 1, 4 * GiB, 0, 256 * MiB],
    ["a large heap and no limit, as Linux says it", 1, 4 * GiB, 2 ** 64, 256 * MiB],
    ["a small heap", 1, 352 * MiB, 0, 44 * MiB],
    ["a container that is smaller than the heap", 1, 4 * GiB, 512 * MiB, 64 * MiB],
    ["many partitions", 16, 4 * GiB, 0, 32 * MiB],
  ])(
    "get an eighth of the available memory, at most 256 MiB: %s",
    (_, partitions, heap, container, expected) => {
      expect(defaultActorBytesMax(partitions, { heapBytes: heap, containerBytes: container })).toBe(expected)
    },
  )

  it("get more than 1 MiB on this machine", () => {
    expect(defaultActorBytesMax(1)).toBeGreaterThan(MiB)
  })
})

describe("the headroom for actors", () => {
  it.each<readonly [what: string, heap: number, total: number, container: number, expected: number]>([
    ["is unlimited in a heap that is mostly free", 63, 255, 0, Infinity],
    ["counts buffers without a container too", 10, 960, 0, 1024],
    ["follows the free part of a fuller heap", 128, 200, 0, 2048],
    ["counts buffers against the container", 10, 448, 512, 1024],
    ["always makes a checkpoint worth taking", 300, 300, 0, 64],
  ])("%s", (_, heap, total, container, expected) => {
    const use = { heapBytes: heap * MiB, totalBytes: total * MiB }
    expect(actorHeadroomOf(use, { heapBytes: 256 * MiB, containerBytes: container * MiB })).toBe(expected)
  })
})

describe("a measurement of the memory", () => {
  it.each<readonly [what: string, heap: number, total: number, container: number, expectedMs: number]>([
    ["holds until a mostly free heap may have filled a quarter of its limit", 224, 224, 0, 100],
    ["holds for less time in a small container", 10, 96, 1024, 20],
    ["is repeated every 10 ms while memory is low", 2048, 2048, 0, 10],
  ])("%s", (_, heap, total, container, expectedMs) => {
    const use = { heapBytes: heap * MiB, totalBytes: total * MiB }
    const limits = { heapBytes: 4 * GiB, containerBytes: container * MiB }
    expect(measurementLifetimeMs(use, limits)).toBe(expectedMs)
  })
})

it("gives a worker its share of the machine's memory", () => {
  onTestFinished(() => void vi.unstubAllEnvs())
  vi.stubEnv("LOCKSTEP_WORKERS", "1024")
  expect(processMemoryLimits().containerBytes).toBe(totalmem() / 1024)
})

describe("the limit of the old generation", () => {
  const PRINT = `import("${new URL("../../dist/storage/memory-limits.js", import.meta.url).href}")
    .then(({ processMemoryLimits }) => console.log(processMemoryLimits().heapBytes / ${MiB}))`
  const IN_THREAD = `new worker_threads.Worker(${JSON.stringify(PRINT)}, {
    eval: true, resourceLimits: { maxOldGenerationSizeMb: 64, maxYoungGenerationSizeMb: 10 } })`

  it.each<readonly [what: string, program: string, flags: ReadonlyArray<string>, options: string]>([
    ["with the default young generation", PRINT, ["--max-old-space-size=64"], ""],
    ["with a small one", PRINT, ["--max-old-space-size=64"], "--max-semi-space-size=1"],
    [
      "if the command line overrides NODE_OPTIONS",
      PRINT,
      ["--max_semi_space_size=5"],
      "--max-semi-space-size=1 --max-old-space-size=64",
    ],
    ["in a worker thread", IN_THREAD, [], ""],
  ])("is exact %s", (_, program, flags, NODE_OPTIONS) => {
    const options = { encoding: "utf8", env: { NODE_OPTIONS } } as const
    expect(spawnSync(process.execPath, [...flags, "--eval", program], options).stdout).toBe("64\n")
  })
})
