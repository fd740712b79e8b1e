import type { ConnectOptions } from "lockstep"
import { type Burst, callFor } from "../callers.ts"
import { callSteadily } from "../open-loop.ts"
import { percentile } from "../statistics.ts"
import type * as Classes from "./classes.ts"

// The clients of `clients.ts`. They share one process, and each has its own connection and session.

const KEYS = 1024

/** For each client, a function that calls its next counter. */
const callers: Array<() => Promise<number>> = []
const counters: Array<{ add(amount: number): Promise<number> }> = []

/** Connects the clients. Each of their calls computes for `steps` steps. */
export async function connect(options: {
  readonly module: string
  readonly caller: ConnectOptions
  readonly clients: number
  readonly steps: number
}): Promise<void> {
  const { clients, steps } = options
  const classes: typeof Classes = await import(options.module)
  for (let i = 0; i < clients; i++) {
    const client = await classes.connect(options.caller)
    const own = Array.from({ length: KEYS / clients }, (_, key) =>
      client.actor(classes.Counter, `${i}-${key}`),
    )
    await own[0]?.add(0)
    let next = 0
    counters.push(...own)
    callers.push(() => (steps === 0 ? cycle(own, next++).add(1) : cycle(own, next++).compute(steps)))
  }
}

/** Keeps `open` calls in flight on each client. */
export async function closedLoop({
  forMs,
  open,
}: Readonly<Record<"forMs" | "open", number>>): Promise<Burst & { readonly requests: number }> {
  let requests = 0
  const burst = await callFor({ forMs, open: open * callers.length }, (_, caller) => {
    requests++
    return cycle(callers, caller)()
  })
  return { ...burst, requests }
}

/** Calls at a constant rate. The figures cover the second half, when queues are full. The errors cover all calls. */
export async function openLoop({ forMs, perSecond }: Readonly<Record<"forMs" | "perSecond", number>>) {
  const errors: Record<string, number> = {}
  const endMs = performance.now() + forMs
  const calls = await callSteadily({ perSecond, signal: AbortSignal.timeout(forMs) }, (index) =>
    cycle(callers, index)().catch((error: Error) => {
      errors[error.name] = (errors[error.name] ?? 0) + 1
      throw error
    }),
  )
  const tookMs = calls
    .filter(({ failed, endedMs }) => !failed && endedMs >= endMs - forMs / 2 && endedMs < endMs)
    .map(({ dueMs, endedMs }) => endedMs - dueMs)
    .toSorted((a, b) => a - b)
  return {
    errors,
    calls: calls.length,
    usefulPerSecond: (2000 * tookMs.length) / forMs,
    p50Ms: percentile(tookMs, 0.5),
    p99Ms: percentile(tookMs, 0.99),
  }
}

/** Returns the sum of all counters. */
export async function total(): Promise<number> {
  return (await Promise.all(counters.map((counter) => counter.add(0)))).reduce((a, b) => a + b)
}

function cycle<Item>(items: ReadonlyArray<Item>, index: number): Item {
  const item = items[index % items.length]
  if (item === undefined) throw new Error("No client is connected.")
  return item
}
