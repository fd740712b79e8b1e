import { getHeapSpaceStatistics, getHeapStatistics } from "node:v8"
import { ownWork } from "@lockstep/core"
import { collectGarbage } from "../storage/garbage.ts"
import { isMemoryExhausted, processMemoryLimits } from "../storage/memory-limits.ts"

/**
 * The share of the free memory that user code may take in the first round. It leaves room for the growth between two
 * checks, and for an array that needs its old and its new elements at once.
 */
const FIRST_SHARE = 1 / 4
/** Garbage and chance let a voter finish a call that takes well over the first share, so a retry gets much more. */
const RETRY_SHARE = 5 / 8
/** The share from the second retry on. Beyond it, V8 may end the process before the watchdog can act. */
const SHARE_MAX = 3 / 4
/** V8 ends the process when an array nears a gigabyte, whatever the size of the heap. Each round adds half. */
const GROWTH_BYTES_MAX = 512 * 1024 * 1024
/**
 * Own work is linear in the size of the heap, and takes less than a tenth of this time. It is limited only because
 * a call can leave a value whose encoding never ends.
 */
const OWN_MS_PER_HEAP_BYTE = 200 / (1024 * 1024)

/** The limits of the running code. */
export interface UsageLimits {
  readonly cpuMsMax: number
  /** The number of retries, each of which raises the limit of memory. Default: 0. */
  readonly round?: number
}

/**
 * Measures the CPU time and the memory that the main thread takes. The limits apply to each stretch of user code
 * between two pieces of own work. Waiting for the CPU, and for a debugger, does not count.
 */
export class UsageMeter {
  readonly #limits: UsageLimits
  readonly #whole: Growth
  #stretch: Growth
  #stretchMs = 0
  #ownMs = 0
  #last = sample()

  constructor(limits: UsageLimits) {
    this.#limits = limits
    this.#whole = this.#stretch = new Growth(usedBytes(), limits)
  }

  /** Returns the limit that has been exceeded. Garbage does not count, so this may run a full collection. */
  check(): "time" | "memory" | undefined {
    const [last, now, { cpuMsMax }] = [this.#last, (this.#last = sample()), this.#limits]
    const hasRepeated = now.repeats !== last.repeats
    if (!ownWork.isRunning && !hasRepeated && now.switches === last.switches) {
      this.#stretchMs += now.cpuMs - last.cpuMs
      return this.#stretch.isExceeded() ? "memory" : this.#stretchMs > cpuMsMax ? "time" : undefined
    }
    if (this.#fillsMemory() && (collectGarbage(), this.#fillsMemory())) return "memory"
    const [{ used_heap_size: heapBytes, external_memory: externalBytes }, oldBytes] = [
      getHeapStatistics(),
      usedBytes(),
    ]
    // The young generation still holds a part of what the own work has made, among garbage.
    const youngBytes = Math.min(
      heapBytes + externalBytes - oldBytes,
      Math.max(0, memoryBytesMax() - oldBytes) / 2,
    )
    this.#stretch = new Growth(oldBytes + youngBytes, this.#limits)
    if (hasRepeated || !ownWork.isInTransaction) this.#stretchMs = 0
    this.#ownMs = hasRepeated ? 0 : this.#ownMs + now.cpuMs - last.cpuMs
    return this.#ownMs > cpuMsMax + heapBytes * OWN_MS_PER_HEAP_BYTE ? "time" : undefined
  }

  /** Own work may go on until the process is about to fail. */
  #fillsMemory(): boolean {
    const { bytes, bytesMax } = this.#whole
    return bytes > bytesMax && (bytes > memoryBytesMax() || isMemoryExhausted())
  }
}

function sample(): Readonly<Record<"cpuMs" | "switches" | "repeats", number>> {
  const { user, system } = process.threadCpuUsage()
  return { cpuMs: (user + system) / 1000, switches: ownWork.switches, repeats: ownWork.repeats }
}

/** The memory that has been taken since one moment. */
class Growth {
  readonly bytesMax: number
  readonly #startBytes: number
  /** A collection is not repeated until the heap has grown by this much. */
  readonly #stepBytes: number
  #collectAboveBytes: number

  constructor(startBytes: number, { round = 0 }: UsageLimits) {
    const freeBytes = memoryBytesMax() - startBytes
    // A heap that seems full holds mostly garbage.
    const firstBytes = Math.min(Math.max(freeBytes, memoryBytesMax() / 4) * FIRST_SHARE, GROWTH_BYTES_MAX)
    this.bytesMax = round === 0 ? firstBytes : Math.max(firstBytes, retryBytesOf(freeBytes, round))
    this.#startBytes = startBytes
    this.#stepBytes = firstBytes / 2
    this.#collectAboveBytes = startBytes + this.bytesMax
  }

  /** Includes garbage. */
  get bytes(): number {
    return usedBytes() - this.#startBytes
  }

  isExceeded(): boolean {
    if (usedBytes() <= this.#collectAboveBytes) return false
    collectGarbage()
    this.#collectAboveBytes = Math.max(this.#collectAboveBytes, usedBytes() + this.#stepBytes)
    return this.bytes > this.bytesMax
  }
}

/** A container counts the whole process, and not only its heap. */
function retryBytesOf(freeBytes: number, round: number): number {
  const containerFreeBytes = (process.constrainedMemory() || Infinity) - process.memoryUsage.rss()
  const share = round === 1 ? RETRY_SHARE : SHARE_MAX
  return Math.min(share * freeBytes, share * containerFreeBytes, GROWTH_BYTES_MAX * 1.5 ** round)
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
