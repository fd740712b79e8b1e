import { mkdtempSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { defineActor } from "@lockstep/actor"
import {
  type ActorClass,
  type Client,
  connect,
  type ConnectOptions,
  type Host,
  host,
  type HostOptions,
} from "lockstep"
import { type Server, startServer } from "lockstep/develop"
import { expect, vi } from "vitest"

const soon = { timeout: 60_000 }

/** Host options of a replica, besides those that the group sets. */
export type Hosting = Partial<Omit<HostOptions, "replica" | "group" | "create">>

/** Options for a group whose replicas run in the test's process. */
export interface HostGroupOptions {
  /** A shared server, which the caller stops. Default: the group starts its own. */
  readonly server?: Server
  /** Default: `"main"`. */
  readonly group?: string
  /** Overrides the defaults with which the group is created. */
  readonly create?: Omit<NonNullable<HostOptions["create"]>, "replicas">
  /**
   * Whether each replica has a data directory. Without one, a restarted replica replays the whole log.
   * Default: true.
   */
  readonly disks?: boolean
  /** Options for all replicas, or a function of the replica's name. */
  readonly hosting?: Hosting | ((replica: string) => Hosting)
}

/**
 * Replicas in this process, each with its own data directory. Each can be stopped and restarted on its data.
 */
export class HostGroup implements AsyncDisposable {
  /** The initial voters: as many as the modes need. */
  readonly names: ReadonlyArray<string>
  readonly server: Server
  readonly #actors: ReadonlyArray<ActorClass>
  readonly #options: HostGroupOptions
  readonly #root = mkdtempSync(join(tmpdir(), "lockstep-hosts-"))
  readonly #hosts = new Map<string, Host>()

  private constructor(server: Server, actors: ReadonlyArray<ActorClass>, options: HostGroupOptions) {
    this.server = server
    this.#actors = actors
    this.#options = options
    const count = Math.max(...actors.map((actor) => defineActor(actor).mode.replicas))
    this.names = Array.from({ length: count }, (_, i) => `r${i}`)
  }

  /** Resolves when all replicas have caught up with the log. */
  static async start(actors: ReadonlyArray<ActorClass>, options: HostGroupOptions = {}): Promise<HostGroup> {
    const group = new HostGroup(options.server ?? (await startServer()), actors, options)
    try {
      await group.startAll()
    } catch (cause) {
      await group[Symbol.asyncDispose]()
      throw cause
    }
    return group
  }

  /** The running replicas, in start order. */
  get hosts(): ReadonlyArray<Host> {
    return [...this.#hosts.values()]
  }

  host(replica: string): Host {
    const found = this.#hosts.get(replica)
    if (found === undefined) throw new Error(`Replica ${replica} is not running.`)
    return found
  }

  /** The replica's data directory, if `disks` is set. */
  dataDir(replica: string): string {
    return join(this.#root, replica)
  }

  /** Connects a client whose default deadline is long enough for a busy machine. */
  connect({ limits, ...options }: Partial<ConnectOptions> = {}): Promise<Client> {
    return connect({
      servers: this.server.url,
      ...(this.#options.group !== undefined && { group: this.#options.group }),
      ...options,
      limits: { deadlineMs: 60_000, ...limits },
    })
  }

  /** Starts or restarts a replica. A replica that is not an initial voter starts as a standby. */
  async start(replica: string, hosting: Hosting = {}): Promise<Host> {
    const { group, create, disks = true, hosting: own = {} } = this.#options
    const running = await host({
      servers: this.server.url,
      actors: this.#actors,
      standby: !this.names.includes(replica),
      ...(disks && { dataDir: this.dataDir(replica) }),
      ...(typeof own === "function" ? own(replica) : own),
      ...hosting,
      ...(group !== undefined && { group }),
      create: { ...create, replicas: this.names },
      replica,
    })
    this.#hosts.set(replica, running)
    return running
  }

  /**
   * Starts these replicas (default: the initial voters). Resolves when all running replicas have caught up.
   */
  async startAll(replicas = this.names): Promise<void> {
    for (const replica of replicas) await this.start(replica)
    await caughtUp(this.hosts)
  }

  /** Stops a replica gracefully. It can be restarted. */
  async stop(replica: string): Promise<void> {
    await this.#hosts.get(replica)?.drain()
    this.#hosts.delete(replica)
  }

  async stopAll(): Promise<void> {
    await Promise.all([...this.#hosts.keys()].map((replica) => this.stop(replica)))
  }

  /** The primary that holds a lease, if any. */
  get primary(): string | undefined {
    return this.hosts.find(({ status }) => status[0]?.term?.isPrimary === true && status[0].term.leased)
      ?.replica
  }

  get backups(): ReadonlyArray<string> {
    return this.hosts.map(({ replica }) => replica).filter((replica) => replica !== this.primary)
  }

  /** Resolves with the primary once it reports `size` replicas in sync. */
  inSync(size = this.#hosts.size): Promise<string> {
    return this.#primaryWhere((term) => term.inSync.length, size)
  }

  /**
   * Resolves with the primary once `size` replicas are in sync and have acknowledged everything. Needs an
   * idle group.
   */
  abreast(size = this.#hosts.size): Promise<string> {
    return this.#primaryWhere(
      ({ inSync, lag }) => (Math.max(0, ...lag.values()) === 0 ? inSync.length : 0),
      size,
    )
  }

  async #primaryWhere(count: (term: Term) => number, size: number): Promise<string> {
    let found = ""
    const counted = () => {
      const leased = this.hosts.find(({ replica }) => replica === this.primary)
      const term = leased?.status[0]?.term
      if (leased === undefined || term === undefined) return 0
      found = leased.replica
      return count(term)
    }
    await vi.waitFor(() => expect(counted()).toBe(size), soon)
    return found
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stopAll()
    if (this.#options.server === undefined) await this.server.stop()
    rmSync(this.#root, { recursive: true, force: true })
  }
}

type Term = NonNullable<Host["status"][number]["term"]>

/** Waits until every replica has caught up with the log, so that all of them vote on later calls. */
export function caughtUp(hosts: ReadonlyArray<Host>): Promise<void> {
  const pending = () => hosts.filter((each) => !each.caughtUp).map(({ replica }) => replica)
  return vi.waitFor(() => expect(pending()).toEqual([]), soon)
}

/** Waits until all replicas have applied the same log and have the same state. */
export function equal(hosts: ReadonlyArray<Host>): Promise<void> {
  const views = () =>
    hosts.map(({ status }) =>
      JSON.stringify(
        status.map((partition) => [partition.applied, partition.chain, partition.stateDigest()]),
      ),
    )
  return vi.waitFor(() => expect(new Set(views()).size).toBe(1), soon)
}
