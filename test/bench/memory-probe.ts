import { setTimeout as sleep } from "node:timers/promises"

/** Preloaded into replica processes: on SIGUSR2 they collect garbage and log their memory use. */
process.on("SIGUSR2", () => void logMemoryUse())

/** A process's memory use after garbage collection. */
export interface MemoryUse {
  readonly rssBytes: number
  /** The JavaScript heap plus external buffers. */
  readonly heapBytes: number
}

async function logMemoryUse(): Promise<void> {
  // Memory freed by the first collection is returned to the system only gradually.
  for (let i = 0; i < 3; i++) {
    globalThis.gc?.()
    await sleep(50)
  }
  const { rss: rssBytes, heapUsed, external } = process.memoryUsage()
  const held: MemoryUse = { rssBytes, heapBytes: heapUsed + external }
  process.stdout.write(`${JSON.stringify({ time: new Date().toISOString(), event: "held", ...held })}\n`)
}
