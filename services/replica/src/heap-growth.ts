import { getHeapStatistics, setFlagsFromString } from "node:v8"

const CHECK_EVERY_MS = 1000

/**
 * Lets the heap double between two full collections. V8 counts dead buffers against the heap's growth, and often
 * allows only 8 MB. Once a quarter of the heap is in use, it may grow only by half, so that the garbage fits the
 * container.
 */
export function paceHeapGrowth(): void {
  let percent = 0
  const check = (): void => {
    const { used_heap_size: usedBytes, heap_size_limit: limitBytes } = getHeapStatistics()
    const wanted = usedBytes > limitBytes / 4 ? 50 : 100
    if (wanted !== percent) setFlagsFromString(`--heap-growing-percent=${(percent = wanted)}`)
  }
  check()
  setInterval(check, CHECK_EVERY_MS).unref()
}
