import { type ChildProcess, spawn } from "node:child_process"
import { once } from "node:events"
import { jetstreamManager } from "@nats-io/jetstream"
import { DEFAULT_CLIENT_LIMITS } from "@lockstep/replication"
import { connect, type ConnectionOptions, createInbox, type NatsConnection } from "@nats-io/transport-node"
import { killOnParentExit } from "lockstep/develop"
import type { Contender } from "./contender.ts"
import type { Login } from "./log-servers.ts"

const PROGRAM = new URL("baseline-replica.ts", import.meta.url).pathname
/** Lockstep's default batch size. */
const BATCH_COMMANDS_MAX = DEFAULT_CLIENT_LIMITS.batchCommandsMax

/** The stream that the baseline publishes to. */
export const BASELINE_STREAM = "FLOOR"

/**
 * Starts the baseline ("plain code"), the fastest that this design can be: one publish to a stream, three
 * consumers, two equal replies. Calls from one event loop turn are batched, and each caller gets its own
 * result. There is no validation, digest, hash chain or deduplication. With three servers, each replica uses
 * its own, and the caller uses the last.
 */
export async function startBaseline(
  servers: string | ReadonlyArray<string>,
  copies: number,
  login: Login = {},
): Promise<Contender & { readonly replicaPids: ReadonlyArray<number> }> {
  const urls = [servers].flat()
  const nats = await connect({ ...login, servers: urls.at(-1) ?? "" })
  const { streams } = await jetstreamManager(nats)
  await streams.add({ name: BASELINE_STREAM, subjects: ["floor.in"], storage: "file", num_replicas: copies })
  const replicas = await Promise.all(
    [0, 1, 2].map((i) => startReplica({ ...login, servers: urls[i % urls.length] ?? "" })),
  )
  const floor = new BaselineClient(nats)
  return {
    name: "plain code: one publish, three consumers, two replies",
    replicaPids: replicas.flatMap(({ pid }) => pid ?? []),
    counter: (key) => () => floor.add(key),
    async [Symbol.asyncDispose]() {
      for (const replica of replicas) replica.kill("SIGKILL")
      await nats.close()
    },
  }
}

interface Batch {
  readonly keys: Array<string>
  readonly callers: Array<(value: number) => void>
  first?: Buffer
}

/** Gathers calls into batches, and resolves each batch at its second equal reply. */
class BaselineClient {
  readonly #nats: NatsConnection
  readonly #inbox = createInbox()
  readonly #ackInbox = createInbox()
  readonly #sent = new Map<number, Batch>()
  #open: Batch | undefined
  #number = 0

  constructor(nats: NatsConnection) {
    this.#nats = nats
    nats.subscribe(this.#inbox, { callback: (_, message) => this.#reply(message.data) })
    nats.subscribe(this.#ackInbox, { callback: () => undefined })
  }

  add(key: string): Promise<number> {
    return new Promise((resolve) => {
      let batch = this.#open
      if (batch === undefined) {
        batch = this.#open = { keys: [], callers: [] }
        queueMicrotask(() => this.#flush())
      }
      batch.keys.push(key)
      batch.callers.push(resolve)
      if (batch.keys.length >= BATCH_COMMANDS_MAX) this.#flush()
    })
  }

  #flush(): void {
    const batch = this.#open
    if (batch === undefined) return
    this.#open = undefined
    const number = this.#number++
    const size = 9 + this.#inbox.length + batch.keys.reduce((sum, key) => sum + 5 + key.length, 0)
    const bytes = Buffer.allocUnsafe(size)
    bytes.writeUInt32LE(batch.keys.length, 0)
    bytes.writeUInt32LE(number, 4)
    bytes.writeUInt8(this.#inbox.length, 8)
    let at = 9 + bytes.write(this.#inbox, 9, "latin1")
    for (const key of batch.keys) {
      bytes.writeUInt8(key.length, at)
      at += 1 + bytes.write(key, at + 1, "latin1")
      at = bytes.writeUInt32LE(1, at)
    }
    this.#sent.set(number, batch)
    this.#nats.publish("floor.in", bytes, { reply: this.#ackInbox })
  }

  #reply(data: Uint8Array): void {
    const reply = Buffer.from(data.buffer, data.byteOffset, data.byteLength)
    const number = reply.readUInt32LE(0)
    const batch = this.#sent.get(number)
    if (batch === undefined) return
    if (batch.first === undefined) {
      batch.first = Buffer.from(reply)
      return
    }
    if (!batch.first.equals(reply)) return
    this.#sent.delete(number)
    for (const [i, resolve] of batch.callers.entries()) resolve(reply.readUInt32LE(4 + i * 4))
  }
}

async function startReplica(options: ConnectionOptions): Promise<ChildProcess> {
  const child = spawn(
    process.execPath,
    [...process.execArgv, PROGRAM, JSON.stringify(options), BASELINE_STREAM],
    {
      stdio: ["ignore", "pipe", "inherit"],
    },
  )
  killOnParentExit(child)
  await once(child.stdout, "data")
  return child
}
