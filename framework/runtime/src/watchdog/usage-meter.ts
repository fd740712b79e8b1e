import { getHeapStatistics, setFlagsFromString, getHeapSpaceStatistics } from "node:v8"
import { runInNewContext } from "node:vm"
import { processMemoryLimits } from "../storage/memory-limits.ts"

/**
 * One piece of work may take this share of the memory that was free when it began. An array that grows needs its old
 * and its new elements at once, so a larger share could fail between two checks.
 */
const FREE_MEMORY_SHARE = 1 / 4
/** V8 ends the process when an array nears a gigabyte, whatever the size of the heap. */
const GROWTH_BYTES_MAX = 512 * 1024 * 1024

/** Measures the CPU time and the memory that the main thread has taken since the meter was made. */
export class UsageMeter {
  readonly #startCpuMs = cpuMs()
  readonly #startBytes = usedBytes()
  readonly #growthBytesMax: number
  /** A collection is not repeated until the heap has grown beyond this size. */
  #collectAboveBytes: number

  constructor() {
    const freeBytes = Math.max(memoryBytesMax() - this.#startBytes, memoryBytesMax() / 4)
    this.#growthBytesMax = Math.min(freeBytes * FREE_MEMORY_SHARE, GROWTH_BYTES_MAX)
    this.#collectAboveBytes = this.#startBytes + this.#growthBytesMax
  }

  /** Waiting for the CPU, and for a debugger, does not count. */
  get cpuMs(): number {
    return cpuMs() - this.#startCpuMs
  }

  /** Garbage does not count, so this may run a full collection. */
  exceedsMemory(): boolean {
    if (usedBytes() <= this.#collectAboveBytes) return false
    collectGarbage()
    const liveBytes = usedBytes()
    this.#collectAboveBytes = Math.max(this.#collectAboveBytes, liveBytes + this.#growthBytesMax / 2)
    return liveBytes - this.#startBytes > this.#growthBytesMax
  }
}

function cpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

/** The room for objects that outlive a collection. */
export function memoryBytesMax(): number {
  const { heapBytes, containerBytes } = processMemoryLimits()
  return Math.floor(Math.min(heapBytes, containerBytes || Infinity))
}

/** Includes buffers, which lie outside the heap. Leaves out the young generation, which is mostly garbage. */
function usedBytes(): number {
  const old = getHeapSpaceStatistics().filter(({ space_name: name }) => name !== "new_space")
  return old.reduce((sum, { space_used_size: bytes }) => sum + bytes, getHeapStatistics().external_memory)
}

let collector: (() => void) | undefined

function collectGarbage(): void {
  if (collector === undefined) setFlagsFromString("--expose-gc")
  collector ??= runInNewContext("gc") as () => void // the flag adds this function to new contexts
  collector()
}
