import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition } from "@lockstep/core"
import { openConnection, streamName } from "@lockstep/nats"
import { type LogLine, type PartitionStatus, type ReplicaProcess } from "lockstep/replica"
import { jetstreamManager, type StreamState } from "@nats-io/jetstream"
import { type Client, type ConnectOptions } from "lockstep"
import { createGroup, handOver } from "lockstep/admin"
import type { Server } from "lockstep/develop"
import { ProcessGroup, TYPESCRIPT } from "../groups/processes.ts"
import type { MemoryUse } from "./memory-probe.ts"
import type { LogServers } from "./log-servers.ts"

/** Effectively no deadline: a slow machine is not an error. */
const DEADLINE_MS = 3_600_000

/** Options for a benchmark group. */
export interface BenchGroupOptions {
  /** A file in this folder that exports `actors`. */
  readonly module: string
  readonly checkpointEveryBatches: number
  /** Environment variables for the module, for example to select its mode. */
  readonly env?: Readonly<Record<string, string>>
  /** Default: three. */
  readonly replicas?: number
  /** Default: one. */
  readonly partitions?: number
  /** Additional settings for every start of a replica. */
  readonly settings?: Readonly<Record<string, number>>
  /** A shared server, which the caller stops. Default: the group starts its own. */
  readonly server?: Server
  /** Instead of `server`: one server per log copy, which the caller stops. */
  readonly log?: LogServers
  /** Default: `"main"`. */
  readonly group?: string
  /** The size limit of each replica's heap. Default: Node's. */
  readonly heapMb?: number
  /** Default: 8 GiB. */
  readonly logBytesMax?: number
  /** The client's limits. Default: effectively no deadline. */
  readonly limits?: NonNullable<ConnectOptions["limits"]>
}

/** Replica processes with data directories, as in production, and helpers to measure them. */
export class BenchGroup implements AsyncDisposable {
  readonly #processes: ProcessGroup
  readonly #options: BenchGroupOptions
  readonly #group: string
  #client: Client | undefined

  private constructor(processes: ProcessGroup, options: BenchGroupOptions) {
    this.#processes = processes
    this.#options = options
    this.#group = options.group ?? "main"
  }

  static async start(options: BenchGroupOptions): Promise<BenchGroup> {
    const { server, log, group = "main" } = options
    const servers = log?.urls ?? (server && [server.url])
    const names = Array.from({ length: options.replicas ?? 3 }, (_, i) => `r${i}`)
    const heap = options.heapMb === undefined ? "" : `--max-old-space-size=${options.heapMb}`
    const processes = await ProcessGroup.start({
      module: new URL(options.module, import.meta.url),
      names,
      disks: true,
      ...(servers !== undefined && { servers }),
      settings: { group, ...options.settings },
      env: {
        NODE_OPTIONS: `--expose-gc ${heap} ${TYPESCRIPT} --import ${new URL("memory-probe.ts", import.meta.url).href}`,
        ...options.env,
      },
      create: (urls) =>
        createGroup({
          servers: urls,
          group,
          replicas: names,
          partitions: options.partitions ?? 1,
          checkpointEveryBatches: options.checkpointEveryBatches,
          log: {
            copies: log?.copies ?? 1,
            maxBytes: options.logBytesMax ?? 8 * 1024 ** 3,
            maxEntryBytes: 1024 ** 2,
          },
          accept: ["single-copy-log", "sync-interval"],
        }),
    })
    return new BenchGroup(processes, options)
  }

  get servers(): ReadonlyArray<string> {
    return this.#processes.servers
  }

  get names(): ReadonlyArray<string> {
    return this.#processes.names
  }

  /** Makes this replica the primary, as an operator would. */
  async handOver(to: string): Promise<void> {
    await handOver({ servers: this.#processes.servers, group: this.#group, to })
  }

  /** Resolves with the primary's name once all replicas are in sync. */
  async primary(): Promise<string> {
    let found = ""
    await this.#until((statuses) => {
      const terms = statuses.flatMap(({ term }) => term ?? [])
      const leased = terms.find((term) => term.leased)
      const isWhole = terms.every(
        ({ term, inSync }) => term === leased?.term && inSync.length === this.names.length,
      )
      found = leased?.primary ?? ""
      return isWhole && found !== ""
    })
    return found
  }

  async connect(): Promise<Client> {
    this.#client ??= await this.connectAnother()
    return this.#client
  }

  /** Returns a new client, which the caller closes. */
  connectAnother(options?: Partial<ConnectOptions>): Promise<Client> {
    const limits = this.#options.limits ?? { deadlineMs: DEADLINE_MS }
    return this.#processes.connect({ group: this.#group, limits, ...options })
  }

  /** Restarts replicas with different settings. */
  async startReplicas(
    settings: Readonly<Record<string, number>> = {},
    names: ReadonlyArray<string> = this.names,
  ): Promise<void> {
    await Promise.all(names.map(async (name) => (await this.#processes.add(name, { settings })).start()))
  }

  replica(name: string): ReplicaProcess {
    return this.#processes.replica(name)
  }

  dataDir(name: string): string {
    return this.#processes.dataDir(name)
  }

  /** Returns a replica's memory use after garbage collection. */
  async held(name: string): Promise<MemoryUse> {
    const { log, pid } = this.replica(name)
    const before = log.length
    process.kill(pid, "SIGUSR2")
    for (;;) {
      const line = log.slice(before).find(({ event }) => event === "held")
      if (line !== undefined) return line as LogLine & MemoryUse // written by the SIGUSR2 handler
      if (!this.replica(name).running) throw new Error(`Replica ${name} exited.`)
      await sleep(5)
    }
  }

  /** Kills and restarts a replica. Resolves when it has caught up with the log. */
  async restart(
    name: string,
    options: { readonly store: "kept" | "emptied"; readonly settings?: Readonly<Record<string, number>> },
  ): Promise<Start> {
    await (options.store === "emptied" ? this.#processes.ruin(name) : this.replica(name).kill())
    const startedAtMs = Date.now()
    await this.startReplicas(options.settings, [name])
    const { log } = this.replica(name)
    const attached = log.find(({ event }) => event === "attached")
    const caughtUp = log.findLast(({ event }) => event === "caught-up")
    if (attached === undefined || caughtUp === undefined)
      throw new Error(`Replica ${name} is ready, but logged no "attached" or no "caught-up" event.`)
    const began = log.findLast(({ event }) => event === "installed" || event === "restored")
    return {
      beganAt: beginningOf(began?.event),
      beganAfter: Number(began?.["seq"] ?? 0),
      attachedMs: Date.parse(attached.time) - startedAtMs,
      caughtUpMs: Date.parse(caughtUp.time) - startedAtMs,
      entries: Number(caughtUp["seq"]),
      commands: Number(caughtUp["executed"]),
    }
  }

  /** Returns the bytes (as the server counts them) and entries in the logs of all partitions. */
  async log(): Promise<{ readonly bytes: number; readonly entries: number }> {
    const logs = await this.#logs()
    return {
      bytes: logs.reduce((sum, log) => sum + log.bytes, 0),
      entries: logs.reduce((sum, log) => sum + log.messages, 0),
    }
  }

  /** Resolves when every replica has applied all entries that the logs hold now. */
  async settled(): Promise<void> {
    const logs = await this.#logs()
    await this.#until((statuses) =>
      statuses.every(({ partition, applied }) => applied >= (logs[partition]?.last_seq ?? 0)),
    )
  }

  /**
   * Makes sequential calls until every replica knows that all current entries are in a durable checkpoint.
   */
  async checkpointed(call: () => Promise<unknown>): Promise<void> {
    const logs = await this.#logs()
    await this.#until(async (statuses) => {
      if (statuses.every(({ partition, durable }) => durable >= (logs[partition]?.last_seq ?? 0))) return true
      for (let i = 0; i < 20; i++) await call()
      return false
    })
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#client?.close()
    await this.#processes[Symbol.asyncDispose]()
  }

  /** Returns the stream state of each partition. */
  async #logs(): Promise<ReadonlyArray<StreamState>> {
    const connection = await openConnection({ servers: this.#processes.servers, name: "lockstep-bench" })
    try {
      const { streams } = await jetstreamManager(connection.nats)
      const partitions = Array.from({ length: this.#options.partitions ?? 1 }, (_, i) => Partition(i))
      return await Promise.all(
        partitions.map(
          async (partition) => (await streams.info(streamName(GroupName(this.#group), partition))).state,
        ),
      )
    } finally {
      await connection.close()
    }
  }

  async #until(isDone: (statuses: ReadonlyArray<Status>) => boolean | Promise<boolean>): Promise<void> {
    for (;;) {
      const statuses = await Promise.all(this.#processes.replicas.map(statusOf))
      const all = statuses.flatMap((status) => status.map((each, partition) => ({ ...each, partition })))
      const halted = all.find((status) => status.halted !== undefined)?.halted
      if (halted !== undefined) throw new Error(`a replica halted: ${halted.reason}: ${halted.detail}`)
      if (await isDone(all)) return
      await sleep(5)
    }
  }
}

/**
 * Retries, because a replica that writes a large checkpoint is unresponsive for seconds, and may drop a
 * waiting connection.
 */
async function statusOf(replica: ReplicaProcess): Promise<ReadonlyArray<PartitionStatus>> {
  for (;;) {
    try {
      return await replica.status()
    } catch (cause) {
      if (!replica.running) throw cause
      await sleep(100)
    }
  }
}

type Status = PartitionStatus & { readonly partition: number }

function beginningOf(event: string | undefined): Start["beganAt"] {
  if (event === "installed") return "peer's checkpoint"
  return event === "restored" ? "own checkpoint" : "first entry"
}

/** How a replica started, according to its log output. Times are milliseconds since the process started. */
export interface Start {
  readonly beganAt: "first entry" | "own checkpoint" | "peer's checkpoint"
  /** The position of that checkpoint. */
  readonly beganAfter: number
  readonly attachedMs: number
  readonly caughtUpMs: number
  /** The log position at which it caught up, and the commands that it executed to get there. */
  readonly entries: number
  readonly commands: number
}
