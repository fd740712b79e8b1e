import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { ReplicaProcess } from "lockstep/replica"
import { type Client, connect, type ConnectOptions } from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { buildPackage, PACKAGE_HOOKS } from "../package.ts"

await buildPackage()

/** Node option that lets a replica process load a TypeScript module with decorators. */
export const TYPESCRIPT = `--import ${new URL("../../infra/scripts/ts-hooks.mjs", import.meta.url).href}`

/** Node options that also make the process run the bundled package, instead of the workspaces. */
export const ON_PACKAGE = `${TYPESCRIPT} --import ${PACKAGE_HOOKS}`

/** Settings (named as in the configuration file) and environment of a replica process. */
export interface Launch {
  readonly settings?: Readonly<Record<string, string | number>>
  readonly env?: Readonly<Record<string, string>>
}

/** Options for a group of replica processes. */
export interface ProcessGroupOptions extends Launch {
  /** The module whose `actors` export the replicas host. */
  readonly module: URL
  /** Additional settings for one replica, by name. */
  readonly each?: (replica: string) => Launch
  /** Default: r0, r1 and r2. */
  readonly names?: ReadonlyArray<string>
  /** Whether each replica has a data directory. */
  readonly disks?: boolean
  /** URLs of servers that the caller starts and stops. Default: the group starts its own nats-server. */
  readonly servers?: ReadonlyArray<string>
  /** Creates the group. Default: the replicas create it with default settings. */
  readonly create?: (servers: ReadonlyArray<string>) => Promise<unknown>
}

/** A nats-server and replica processes, each of which can be killed, paused and restarted. */
export class ProcessGroup implements AsyncDisposable {
  readonly names: ReadonlyArray<string>
  readonly servers: ReadonlyArray<string>
  readonly #server: Server | undefined
  readonly #options: ProcessGroupOptions
  readonly #root = mkdtempSync(join(tmpdir(), "lockstep-processes-"))
  readonly #replicas = new Map<string, ReplicaProcess>()

  private constructor(server: Server | undefined, options: ProcessGroupOptions) {
    this.#server = server
    this.#options = options
    this.servers = options.servers ?? [server?.url ?? ""]
    this.names = options.names ?? ["r0", "r1", "r2"]
  }

  /** Resolves when all replicas have caught up with the log. */
  static async start(options: ProcessGroupOptions): Promise<ProcessGroup> {
    const server = options.servers === undefined ? await startServer() : undefined
    const group = new ProcessGroup(server, options)
    try {
      await options.create?.(group.servers)
      await Promise.all(group.names.map(async (name) => (await group.add(name)).start()))
    } catch (cause) {
      await group[Symbol.asyncDispose]()
      throw cause
    }
    return group
  }

  /** The group's own nats-server. Throws if `servers` was given. */
  get server(): Server {
    if (this.#server === undefined) throw new Error("This group uses external servers.")
    return this.#server
  }

  get replicas(): ReadonlyArray<ReplicaProcess> {
    return [...this.#replicas.values()]
  }

  replica(name: string): ReplicaProcess {
    const replica = this.#replicas.get(name)
    if (replica === undefined) throw new Error(`Unknown replica ${name}.`)
    return replica
  }

  /** Adds a replica without starting it. Kills and replaces an existing replica of the same name. */
  async add(replica: string, { settings, env }: Launch = {}): Promise<ReplicaProcess> {
    await this.#replicas.get(replica)?.kill()
    const { module, disks = false, each, create, settings: ofAll, env: envOfAll } = this.#options
    const own = each?.(replica)
    const added = new ReplicaProcess(
      {
        servers: this.servers.join(),
        ...(create === undefined && { createReplicas: this.names.join() }),
        determinism: "guarded",
        ...(disks && { dataDir: this.dataDir(replica) }),
        ...ofAll,
        ...own?.settings,
        ...settings,
        replica,
        module: module.pathname,
      },
      { NODE_OPTIONS: ON_PACKAGE, ...envOfAll, ...own?.env, ...env },
    )
    this.#replicas.set(replica, added)
    return added
  }

  /** The replica's data directory, if `disks` is set. */
  dataDir(replica: string): string {
    return join(this.#root, replica)
  }

  /** Kills a replica and deletes its data directory. */
  async ruin(replica: string): Promise<void> {
    await this.replica(replica).kill()
    rmSync(this.dataDir(replica), { recursive: true, force: true })
  }

  /** Connects a client whose default deadline is long enough for a busy machine. */
  connect({ limits, ...options }: Partial<ConnectOptions> = {}): Promise<Client> {
    return connect({ servers: this.servers, ...options, limits: { deadlineMs: 60_000, ...limits } })
  }

  /** Resolves with the primary once it reports `size` replicas in sync. */
  async inSync(size = this.#replicas.size): Promise<ReplicaProcess> {
    const deadline = performance.now() + IN_SYNC_MS_MAX
    let found = 0
    while (performance.now() < deadline) {
      for (const replica of this.replicas.filter(({ running }) => running)) {
        // A process that is starting or exiting does not respond.
        const [status] = await replica.status().catch(() => [])
        if (status?.term?.leased !== true || status.term.primary !== replica.replica) continue
        found = status.term.inSync.length
        if (found === size) return replica
      }
      await sleep(20)
    }
    throw new Error(`Expected ${size} replicas in sync, found ${found}.`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.replicas.map((replica) => replica.kill()))
    await this.#server?.stop()
    rmSync(this.#root, { recursive: true, force: true })
  }
}

const IN_SYNC_MS_MAX = 60_000
