import { TcpRelay } from "lockstep/develop"
import { ReplicaProcess } from "lockstep/replica"
import { mkdtemp, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { fileURLToPath } from "node:url"
import type { Replication } from "./inventory.ts"

const NAMES = ["r0", "r1", "r2"]

/** One primary's term, as logged by the replicas. */
export interface Term {
  /** The term's number, starting at 1. */
  readonly term: number
  readonly primary: string
  /** The last position that the primary held when it was elected. */
  readonly position: number
  /** Upper bound on the acknowledged positions that were lost with the previous primary. */
  readonly lossWindow: number
}

/** Three replica processes, each with its own data folder and its own relay to the nats-server. */
export class Group implements AsyncDisposable {
  /** Path of the carrier's database. */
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

  /** Waits for a primary with at least `inSync` replicas in sync, including itself, and returns its name. */
  async primary({ inSync }: { readonly inSync: number }): Promise<string> {
    for (const untilMs = performance.now() + 20_000; performance.now() < untilMs; await sleep(20))
      for (const [name, replica] of this.#replicas) {
        if (!replica.running) continue
        const [partition] = await replica.status()
        const { leased = false, primary, inSync: members = [] } = partition?.term ?? {}
        if (leased && primary === name && members.length >= inSync) return name
      }
    throw new Error(`No primary with ${inSync} replicas in sync appeared within 20 s.`)
  }

  /**
   * Cuts off the backups, kills the primary `aheadMs` later, then reconnects the backups. The primary's
   * writes in that interval reach no backup.
   */
  async isolateAndKill(primary: string, { aheadMs }: { readonly aheadMs: number }): Promise<void> {
    const others = [...this.#relays].filter(([name]) => name !== primary).map(([, relay]) => relay)
    for (const relay of others) relay.cut()
    await sleep(aheadMs)
    await this.#replicas.get(primary)?.kill()
    for (const relay of others) relay.restore()
  }

  /** Returns all terms that the replicas have logged, oldest first. */
  terms(): ReadonlyArray<Term> {
    const lines = [...this.#replicas.values()].flatMap(({ log }) => log)
    const terms = lines
      .filter(({ event, primary }) => event === "reign" && primary !== undefined)
      .map(({ term, primary, position, lossWindow }) => ({
        term: Number(term),
        primary: String(primary),
        position: Number(position),
        lossWindow: Number(lossWindow),
      }))
    const byNumber = new Map(terms.map((one) => [one.term, one]))
    return [...byNumber.values()].toSorted((a, b) => a.term - b.term)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync()
  }
}
