import { percentile } from "./statistics.ts"

/**
 * Makes `calls` calls in a closed loop, `open` of them in flight at a time. Returns the elapsed milliseconds.
 */
export async function callAll(
  options: {
    readonly calls: number
    readonly open: number
    /** Groups each caller's calls into requests of `calls` calls, each run inside `within`. */
    readonly requests?: { readonly calls: number; within: (run: () => Promise<void>) => Promise<void> }
  },
  call: (index: number) => Promise<unknown>,
): Promise<number> {
  let made = 0
  const { calls: callsMax, within } = options.requests ?? { calls: Infinity, within: (run) => run() }
  const run = async (): Promise<void> => {
    for (let i = 0; i < callsMax && made < options.calls; i++) await call(made++)
  }
  const caller = async (): Promise<void> => {
    while (made < options.calls) await within(run)
  }
  const start = performance.now()
  await Promise.all(Array.from({ length: options.open }, caller))
  return performance.now() - start
}

/** Makes `calls` sequential calls, and returns their latencies in milliseconds. */
export async function latencies(
  calls: number,
  call: (index: number) => Promise<unknown>,
): Promise<Array<number>> {
  const took: Array<number> = []
  for (let i = 0; i < calls; i++) {
    const start = performance.now()
    await call(i)
    took.push(performance.now() - start)
  }
  return took
}

/** The measurements of one burst of calls. */
export interface Burst {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly longestMs: number
}

/** Calls for `forMs` in a closed loop with `open` callers. */
export async function callFor(
  options: { readonly forMs: number; readonly open: number },
  call: (index: number, caller: number) => Promise<unknown>,
): Promise<Burst> {
  let made = 0
  const over = AbortSignal.timeout(options.forMs)
  const took: Array<number> = []
  const caller = async (id: number): Promise<void> => {
    while (!over.aborted) await call(made++, id)
  }
  const timedCaller = async (id: number): Promise<void> => {
    while (!over.aborted) {
      const calledMs = performance.now()
      await call(made++, id)
      took.push(performance.now() - calledMs)
    }
  }
  const startMs = performance.now()
  await Promise.all(
    Array.from({ length: options.open }, (_, i) => (i < TIMED_CALLERS_MAX ? timedCaller(i) : caller(i))),
  )
  const tookMs = performance.now() - startMs
  const sorted = took.toSorted((a, b) => a - b)
  return {
    perSecond: made / (tookMs / 1000),
    p50Ms: percentile(sorted, 0.5),
    p99Ms: percentile(sorted, 0.99),
    longestMs: sorted.at(-1) ?? Number.NaN,
  }
}

/** Reading the clock twice for every call would cost the baseline a tenth of its throughput. */
const TIMED_CALLERS_MAX = 64
