import { setFlagsFromString } from "node:v8"
import { runInNewContext } from "node:vm"

/** A process collects its garbage once it fills this share of its container. */
const COLLECT_SHARE = 13 / 16
/**
 * A process collects its garbage again only after it has grown by this share of its container, because a collection
 * may free nothing.
 */
const STEP_SHARE = 1 / 32

/**
 * Collects garbage when the process nears its container's limit. V8 knows only the heap and the live buffers, but the
 * container also counts what the allocator keeps between them, which can be a third of a small container.
 */
export class ContainerGuard {
  readonly #containerBytes: number
  /** Holds the process's smallest resident size since the last collection. */
  #leastBytes = 0

  constructor(containerBytes: number) {
    this.#containerBytes = containerBytes || Infinity
  }

  /** Collects garbage if the process is near the limit, and has grown since the last collection. */
  check(residentBytes = (): number => process.memoryUsage.rss(), collect = collectGarbage): void {
    const [bytes, bytesMax] = [residentBytes(), this.#containerBytes]
    this.#leastBytes = Math.min(this.#leastBytes, bytes)
    if (bytes < Math.max(COLLECT_SHARE * bytesMax, this.#leastBytes + STEP_SHARE * bytesMax)) return
    collect()
    this.#leastBytes = residentBytes()
  }
}

let collector: (() => void) | undefined

/** Runs a full collection, and returns once the dead buffers are freed too. */
export function collectGarbage(): void {
  if (collector === undefined) setFlagsFromString("--expose-gc")
  collector ??= runInNewContext("gc") as () => void // the flag adds this function to new contexts
  collector()
  collector() // V8 frees buffers in the background, and the next collection waits for that
}
