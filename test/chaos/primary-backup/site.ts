import { mkdtemp, rm } from "node:fs/promises"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { type PartitionStatus, ReplicaProcess } from "@lockstep/replica-service/process"
import { startCluster, startServer } from "@lockstep/nats"
import { type Client, connect } from "lockstep"
import { createGroup } from "lockstep/admin"
import type { Random } from "@lockstep/testing"
import { ON_PACKAGE } from "../../groups/processes.ts"
import { OPEN, TcpProxy } from "../proxy.ts"
import { statusOf } from "../site.ts"
import { Fatal, within } from "../waiting.ts"
import type { Replication } from "./actors.ts"

export interface SiteOptions {
  readonly replication: Replication
  /** The number of servers, each with one copy of the log. */
  readonly servers: 1 | 3
  /** The call deadline of each client. One client is created per entry. */
  readonly deadlinesMs: ReadonlyArray<number>
  readonly random: Random
}

/** A replica that reports itself as the primary, and its term status. */
export interface Primary {
  readonly process: ReplicaProcess
  readonly term: NonNullable<PartitionStatus["term"]>
}

export const NAMES = ["r0", "r1", "r2"] as const
/** The time limit for the group to recover. Includes the start of a process. */
const RECOVERY = { timeMsMax: 60_000, everyMs: 25 }
/** Frequent enough that replicas which were down also have to fetch checkpoints. */
const CHECKPOINT_EVERY_BATCHES = 200
const SINGLE_COPY = "single-copy-log"
const LOG = { maxBytes: 16 * 1024 ** 2, maxEntryBytes: 128 * 1024 }
const TRUNCATE_MARGIN_ENTRIES = 200
/**
 * The maximum lag, in positions, of a backup that keeps up. A backup that has not reported yet lags by the
 * whole log.
 */
const LAG_MAX = 100

/** The servers, three primary-backup replica processes with data directories, and the clients. */
export class Site implements AsyncDisposable {
  readonly urls: ReadonlyArray<string>
  readonly replicas: ReadonlyArray<ReplicaProcess>
  readonly clients: ReadonlyArray<Client>
  /** Each replica's proxies, one per server. */
  readonly #lines: ReadonlyMap<string, ReadonlyArray<TcpProxy>>
  #stack = new AsyncDisposableStack()

  private constructor(
    parts: Pick<Site, "urls" | "replicas" | "clients"> & {
      readonly lines: ReadonlyMap<string, ReadonlyArray<TcpProxy>>
    },
  ) {
    this.#lines = parts.lines
    this.urls = parts.urls
    this.replicas = parts.replicas
    this.clients = parts.clients
  }

  static async start({ replication, servers: nodes, deadlinesMs, random }: SiteOptions): Promise<Site> {
    await using stack = new AsyncDisposableStack()
    const urls = nodes === 1 ? [stack.use(await startServer()).url] : stack.use(await startCluster()).urls
    const directory = await mkdtemp(join(tmpdir(), "lockstep-chaos-"))
    stack.defer(() => rm(directory, { recursive: true, force: true }))
    const checkpointEveryBatches = CHECKPOINT_EVERY_BATCHES
    const log = { ...LOG, copies: nodes }
    await createGroup({ servers: urls, replicas: NAMES, checkpointEveryBatches, log, accept: [SINGLE_COPY] })
    const lines = new Map<string, ReadonlyArray<TcpProxy>>()
    for (const name of NAMES) {
      const proxies = urls.map((url) => TcpProxy.listen(Number(new URL(url).port), random))
      lines.set(
        name,
        (await Promise.all(proxies)).map((proxy) => stack.use(proxy)),
      )
    }
    const replicas = NAMES.map((replica) =>
      stack.use(
        new ReplicaProcess(
          {
            servers: (lines.get(replica) ?? []).map(({ port }) => `nats://127.0.0.1:${port}`).join(","),
            replica,
            module: MODULE,
            dataDir: join(directory, replica),
            truncateMarginEntries: TRUNCATE_MARGIN_ENTRIES,
            accept: SINGLE_COPY,
          },
          { NODE_OPTIONS: ON_PACKAGE, NODE_ENV: "production", CHAOS_REPLICATION: replication },
        ),
      ),
    )
    await Promise.all(replicas.map((replica) => replica.start()))
    const clients: Array<Client> = []
    for (const deadlineMs of deadlinesMs)
      clients.push(stack.use(await connect({ servers: urls, limits: { deadlineMs } })))
    const site = new Site({ urls, replicas, clients, lines })
    await site.inSync()
    site.#stack = stack.move()
    return site
  }

  /** Resolves with the primary once the current incarnations of all replicas are in sync. */
  async inSync(): Promise<Primary> {
    return within(
      "all replicas are in sync",
      async () => {
        const statuses = await Promise.all(this.replicas.map((replica) => this.#status(replica)))
        const terms = statuses.flatMap(({ process, status }) =>
          status?.term === undefined ? [] : [{ process, term: status.term }],
        )
        const primary = terms.find(({ process, term }) => term.primary === process.replica && term.leased)
        const told = JSON.stringify(terms.map(({ process, term }) => ({ of: process.replica, ...term })))
        if (primary === undefined) throw new Error(`there is no primary: ${told}`)
        const { term: number, inSync, lag } = primary.term
        const isWhole =
          inSync.length === NAMES.length &&
          Object.values(lag).every((positions) => positions <= LAG_MAX) &&
          terms.length === NAMES.length &&
          terms.every(({ term }) => term.term === number)
        if (!isWhole) throw new Error(told)
        return primary
      },
      RECOVERY,
    )
  }

  /** Blocks this replica's inbound traffic. Its outbound traffic still passes. */
  blockInbound(replica: string): void {
    for (const line of this.#lines.get(replica) ?? []) line.set("back", { ...OPEN, silent: true })
  }

  /** Restores inbound traffic over new connections. The blocked traffic is lost. */
  reconnect(replica: string): void {
    for (const line of this.#lines.get(replica) ?? []) {
      line.reset()
      line.set("back", OPEN)
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#stack.disposeAsync()
  }

  /** Throws {@link Fatal} if the replica exited, failed or halted by itself. */
  async #status(process: ReplicaProcess) {
    if (!process.running) throw new Fatal(`${process.replica} exited unexpectedly: ${lastLogLines(process)}`)
    const status = process.health === undefined ? undefined : await statusOf(process)
    const failure = process.log.findLast(({ event }) => event === "failed")
    if (failure !== undefined) throw new Fatal(`${process.replica} failed: ${failure.error}`)
    if (status?.halted !== undefined)
      throw new Fatal(`${process.replica} halted: ${status.halted.reason}: ${status.halted.detail}`)
    return { process, status }
  }
}

function lastLogLines({ log }: ReplicaProcess): string {
  return JSON.stringify(log.slice(-3))
}

const MODULE = new URL("actors.ts", import.meta.url).pathname
