import { mkdir } from "node:fs/promises"
import { join } from "node:path"
import { Redis } from "ioredis"
import type { Peer } from "../contender.ts"
import { Batcher } from "./batcher.ts"
import { findFreePorts } from "@lockstep/nats"
import { findProgram, startProgram, versionOf } from "./program.ts"

const GROUP_CALLS_MAX = 4096
const WAIT_MS_MAX = 10_000

/** INCR on a primary with two replicas. */
class Trio implements AsyncDisposable {
  readonly client: Redis
  readonly version: string
  readonly #stack: AsyncDisposableStack

  private constructor(client: Redis, version: string, stack: AsyncDisposableStack) {
    this.client = client
    this.version = version
    this.#stack = stack
  }

  static async start(folder: string, appendfsync: "always" | "everysec"): Promise<Trio> {
    const command = findProgram("redis-server")
    const stack = new AsyncDisposableStack()
    try {
      const [primary = 0, ...replicas] = await findFreePorts(3)
      for (const port of [primary, ...replicas]) {
        const dir = join(folder, `redis-${port}`)
        await mkdir(dir)
        const settings = {
          port,
          dir,
          appendfsync,
          appendonly: "yes",
          bind: "127.0.0.1",
          save: "",
          "repl-diskless-sync-delay": 0,
        }
        const replicaof = port === primary ? [] : ["--replicaof", "127.0.0.1", String(primary)]
        const args = Object.entries(settings).flatMap(([name, value]) => [`--${name}`, String(value)])
        const server = await startProgram({
          command,
          args: [...args, ...replicaof],
          ready: () => pings(port),
        })
        stack.use(server)
      }
      const client = new Redis({ host: "127.0.0.1", port: primary, enableAutoPipelining: true })
      stack.defer(() => client.disconnect())
      // Writes made before both replicas are connected would reach them by a full sync.
      if ((await client.wait(2, WAIT_MS_MAX)) < 2)
        throw new Error("Redis: the replicas did not connect to the primary.")
      return new Trio(client, versionOf(command, /v=(\S+)/), stack)
    } catch (cause) {
      await stack.disposeAsync()
      throw cause
    }
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#stack.disposeAsync()
  }
}

/** The most durable setup: each pipeline also waits until one replica has it. */
export async function startRedisAlways(folder: string): Promise<Peer> {
  const trio = await Trio.start(folder, "always")
  const group = new Batcher(GROUP_CALLS_MAX, (keys: ReadonlyArray<string>) => addAll(trio.client, keys))
  return {
    name: "Redis: fsync always, WAIT 1",
    terms: {
      synced: "each write",
      copies: 2,
      executed: 3,
      about: `${trio.version}, a primary and two replicas, AOF always on all; one connection, a WAIT 1 for each group of pipelined commands`,
    },
    counter: (key) => () => group.call(key),
    [Symbol.asyncDispose]: () => trio[Symbol.asyncDispose](),
  }
}

/** The common setup: a write waits for no disk and no replica. */
export function startRedisEverySecond(folder: string): Promise<Peer> {
  return startRedisUnwaited(folder, "everysec")
}

/** A write waits for the primary's disk, but for no replica. */
export function startRedisFirst(folder: string): Promise<Peer> {
  return startRedisUnwaited(folder, "always")
}

async function startRedisUnwaited(folder: string, appendfsync: "always" | "everysec"): Promise<Peer> {
  const trio = await Trio.start(folder, appendfsync)
  const synced = appendfsync === "always" ? "each write" : "every second"
  return {
    name: `Redis: fsync ${appendfsync === "always" ? "always" : "every second"}`,
    terms: {
      synced,
      copies: 1,
      executed: 3,
      about: `${trio.version}, a primary and two replicas, AOF ${appendfsync} on all; one connection, pipelined; no WAIT`,
    },
    counter: (key) => () => trio.client.incr(key),
    [Symbol.asyncDispose]: () => trio[Symbol.asyncDispose](),
  }
}

async function addAll(client: Redis, keys: ReadonlyArray<string>): Promise<ReadonlyArray<number>> {
  const pipeline = client.pipeline()
  for (const key of keys) pipeline.incr(key)
  pipeline.wait(1, WAIT_MS_MAX)
  const answers = (await pipeline.exec()) ?? []
  const numbers = answers.map(([error, answer]) => {
    if (error !== null) throw error
    return Number(answer)
  })
  if ((numbers.pop() ?? 0) < 1) throw new Error(`Redis: no replica acknowledged within ${WAIT_MS_MAX} ms.`)
  return numbers
}

async function pings(port: number): Promise<boolean> {
  const client = new Redis({ host: "127.0.0.1", port, lazyConnect: true, retryStrategy: () => null })
  client.on("error", () => undefined) // connect() rejects with the same error
  try {
    await client.connect()
    return (await client.ping()) === "PONG"
  } finally {
    client.disconnect()
  }
}
