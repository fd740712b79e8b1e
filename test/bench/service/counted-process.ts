import { Session } from "node:inspector/promises"
import { join } from "node:path"
import { GCProfiler, getHeapStatistics } from "node:v8"
import type * as Classes from "./classes.ts"
import { FIELDS } from "./ycsb.ts"

// The two processes of `counts.ts`. One hosts the replicas, and the other calls them.

export interface Workload {
  readonly type: "Counter" | "UserRecord"
  /** The calls of one batch. */
  readonly calls: number
  readonly batches: number
}

interface Group {
  readonly module: string
  readonly servers: string
}

const REPLICAS = ["r0", "r1", "r2"]
const KEYS = 1024

export async function host({
  module,
  servers,
  dataDir,
}: Group & { readonly dataDir: string }): Promise<void> {
  const classes: typeof Classes & { readonly actors: [] } = await import(module)
  const options = {
    servers,
    actors: classes.actors,
    create: { replicas: REPLICAS },
    determinism: "guarded",
  } as const
  await Promise.all(
    REPLICAS.map((replica) => classes.host({ ...options, replica, dataDir: join(dataDir, replica) })),
  )
}

/** One function for each actor, which calls it. */
const callers: Array<() => Promise<unknown>> = []
let next = 0

export async function connect({ module, servers, type }: Group & Pick<Workload, "type">): Promise<void> {
  const classes: typeof Classes = await import(module)
  const client = await classes.connect({ servers })
  const inserts = Array.from({ length: KEYS }, (_, key) => {
    if (type === "Counter") {
      const counter = client.actor(classes.Counter, `${key}`)
      callers.push(() => counter.add(1))
      return counter.add(0)
    }
    const record = client.actor(classes.UserRecord, `${key}`)
    callers.push(() => record.read())
    return record.insert(
      Array.from({ length: FIELDS }, (_field, field) => `${key} ${field}`.padEnd(100, ".")),
    )
  })
  await Promise.all(inserts)
}

export async function send({ calls, batches }: Workload): Promise<void> {
  for (let batch = 0; batch < batches; batch++) {
    const results = []
    for (let call = 0; call < calls; call++) results.push(callers[next++ % KEYS]?.())
    await Promise.all(results)
  }
}

/** Each function starts to count, and returns the function that ends the count. */
const COUNTERS = {
  /** The growth of the heap and the buffers, and all that is collected meanwhile. */
  async allocatedBytes(): Promise<Counter> {
    const collections = new GCProfiler()
    globalThis.gc?.()
    collections.start()
    const startBytes = usedBytes()
    return async () => {
      const grownBytes = usedBytes() - startBytes
      return collections.stop().statistics.reduce((sum, { beforeGC, afterGC }) => {
        const [before, after] = [beforeGC.heapStatistics, afterGC.heapStatistics]
        return sum + before.usedHeapSize + before.externalMemory - after.usedHeapSize - after.externalMemory
      }, grownBytes)
    }
  },

  async functionCalls(): Promise<Counter> {
    const session = new Session()
    session.connect()
    await session.post("Profiler.enable")
    await session.post("Profiler.startPreciseCoverage", { callCount: true })
    return async () => {
      const { result } = await session.post("Profiler.takePreciseCoverage")
      return result
        .flatMap(({ functions }) => functions)
        .reduce((sum, { ranges }) => sum + (ranges[0]?.count ?? 0), 0)
    }
  },
}

type Counter = () => Promise<number>
export type Counted = keyof typeof COUNTERS

let counter: Counter = async () => 0

export async function begin(what: Counted): Promise<void> {
  counter = await COUNTERS[what]()
}

export function end(): Promise<number> {
  return counter()
}

function usedBytes(): number {
  const { used_heap_size: heapBytes, external_memory: externalBytes } = getHeapStatistics()
  return heapBytes + externalBytes
}
