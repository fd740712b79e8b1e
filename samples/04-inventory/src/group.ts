import { TcpRelay } from "lockstep/develop"
import { ReplicaProcess } from "lockstep/replica"
import { mkdtemp, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import type { Replication } from "./inventory.ts"

const NAMES = ["r0", "r1", "r2"]

/** What replicas report when there is another primary. */
export interface Term {
  /** Counts primaries, from 1. */
  readonly epoch: number
  readonly primary: string
  /** The last position that it held when it was elected. */
  readonly position: number
  /** How many acknowledged positions may have been lost with the primary before, at most. */
  readonly lossWindow: number
}

/** Three replicas, each the program of services/replica in a process, with a folder and a line to the server of its own. */
export class Group implements AsyncDisposable {
  /** Where the carrier keeps its bookings. */
  readonly carrierFile: string
  readonly #replicas = new Map<string, ReplicaProcess>()
  readonly #relays = new Map<string, TcpRelay>()
  readonly #stack = new AsyncDisposableStack()

  private constructor(folder: string) {
    this.carrierFile = join(folder, "carrier.sqlite")
    this.#stack.defer(() => rm(folder, { recursive: true, force: true }))
  }

  static async start(server: string, replication: Replication): Promise<Group> {
    const folder = await mkdtemp(join(tmpdir(), "lockstep-inventory-"))
    const group = new Group(folder)
    try {
      for (const name of NAMES) {
        const relay = group.#stack.use(await TcpRelay.start(server))
        const settings = {
          servers: relay.url,
          group: replication,
          replica: name,
          createReplicas: NAMES.join(","),
          module: fileURLToPath(new URL("./actors.js", import.meta.url)),
          dataDir: join(folder, name),
        }
        const env = { REPLICATION: replication, CARRIER: group.carrierFile }
        group.#relays.set(name, relay)
        group.#replicas.set(name, group.#stack.use(new ReplicaProcess(settings, env)))
      }
      await Promise.all([...group.#replicas.values()].map((replica) => replica.start()))
    } catch (cause) {
      await group[Symbol.asyncDispose]()
      throw cause
    }
    return group
  }

  /** Resolves with the primary's name, once there is one and so many replicas are in sync, itself included. */
  async primary({ inSync }: { readonly inSync: number }): Promise<string> {
    for (const untilMs = performance.now() + 20_000; performance.now() < untilMs; await sleep(20))
      for (const [name, replica] of this.#replicas) {
        if (!replica.running) continue
        const [partition] = await replica.status()
        const { leased = false, primary, inSync: members = [] } = partition?.term ?? {}
        if (leased && primary === name && members.length >= inSync) return name
      }
    throw new Error(`there is no primary with ${inSync} replicas in sync`)
  }

  /** The lines of the others are cut, and a moment later the primary is killed: what it does in between, nobody else hears of. */
  async strike(primary: string, { aheadMs }: { readonly aheadMs: number }): Promise<void> {
    const others = [...this.#relays].filter(([name]) => name !== primary).map(([, relay]) => relay)
    for (const relay of others) relay.cut()
    await sleep(aheadMs)
    await this.#replicas.get(primary)?.kill()
    for (const relay of others) relay.restore()
  }

  /** All primaries that there were, as the replicas have logged it. */
  terms(): ReadonlyArray<Term> {
    const lines = [...this.#replicas.values()].flatMap(({ log }) => log)
    const terms = lines
      .filter(({ event, primary }) => event === "reign" && primary !== undefined)
      .map(({ epoch, primary, position, lossWindow }) => ({
        epoch: Number(epoch),
        primary: String(primary),
        position: Number(position),
        lossWindow: Number(lossWindow),
      }))
    const byEpoch = new Map(terms.map((term) => [term.epoch, term]))
    return [...byEpoch.values()].toSorted((a, b) => a.epoch - b.epoch)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync()
  }
}
