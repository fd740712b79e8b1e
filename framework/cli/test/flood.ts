import { Overloaded } from "lockstep"

/** Adds one to the counter `key`, and returns the counter's new value. */
export type Add = (key: string) => Promise<number>

export interface FloodResult {
  readonly admitted: number
  readonly refused: number
  readonly seconds: number
  /** The distinct messages of the `Overloaded` errors. */
  readonly messages: ReadonlyArray<string>
  /** The number of admitted calls of each counter. */
  readonly counters: ReadonlyMap<string, number>
}

let floods = 0

/**
 * Calls as fast as possible for `durationMs`, with 16 loops per client, each on a new counter of its own.
 * The loops go on until `refusedMin` calls were refused, because on a busy machine one call can take `durationMs`.
 * Rejects on any error but `Overloaded`, and if a refused call has changed a counter.
 */
export async function flood(
  clients: ReadonlyArray<Add>,
  durationMs: number,
  { refusedMin = 0 } = {},
): Promise<FloodResult> {
  const [startMs, messages, counters] = [performance.now(), new Set<string>(), new Map<string, number>()]
  let refused = 0
  const loop = async (add: Add, key: string): Promise<void> => {
    for (counters.set(key, 0); performance.now() < startMs + durationMs || refused < refusedMin;)
      try {
        const [value, expected] = [await add(key), (counters.get(key) ?? 0) + 1]
        if (value !== expected) throw new Error(`counter ${key} is ${value} after ${expected} admitted calls`)
        counters.set(key, value)
      } catch (error) {
        if (!(error instanceof Overloaded)) throw error
        messages.add(error.message)
        refused++
      }
  }
  const prefix = `flood${floods++}`
  await Promise.all(
    clients.flatMap((add, i) => Array.from({ length: 16 }, (_, j) => loop(add, `${prefix}-${i}-${j}`))),
  )
  const admitted = [...counters.values()].reduce((sum, calls) => sum + calls, 0)
  return {
    admitted,
    refused,
    seconds: (performance.now() - startMs) / 1000,
    messages: [...messages],
    counters,
  }
}

/** Returns each counter's value, as seen by a caller without a limit. Adds one to each. */
export async function readCounters(add: Add, keys: Iterable<string>): Promise<ReadonlyMap<string, number>> {
  return new Map(await Promise.all([...keys].map(async (key) => [key, (await add(key)) - 1] as const)))
}
