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

/** What a replica is started with, beyond what its group says. */
export type Hosting = Partial<Omit<HostOptions, "replica" | "group" | "create">>

/** How replicas in the test's process are started. */
export interface HostGroupOptions {
  /** One that others use too, and that they end. Default: one of its own. */
  readonly server?: Server
  /** Default: `"main"`. */
  readonly group?: string
  /** Of the group, where it is not to be as it is made by default. */
  readonly create?: Omit<NonNullable<HostOptions["create"]>, "replicas">
  /** Whether each replica has a folder of its own. One without it executes the whole log when it is started again. Default: true. */
  readonly disks?: boolean
  /** Of every replica, or of each by its name. */
  readonly hosting?: Hosting | ((replica: string) => Hosting)
}

/** Replicas in this process, each with a disk of its own; each can be stopped, and started on what its disk holds. */
export class HostGroup implements AsyncDisposable {
  /** Who founds the group: as many as its modes need. */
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

  /** Resolves when all of its replicas follow the log. */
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

  /** Those that run, in the order in which they were started. */
  get hosts(): ReadonlyArray<Host> {
    return [...this.#hosts.values()]
  }

  host(replica: string): Host {
    const found = this.#hosts.get(replica)
    if (found === undefined) throw new Error(`replica ${replica} does not run`)
    return found
  }

  /** The folder of this replica, where they have disks. */
  dataDir(replica: string): string {
    return join(this.#root, replica)
  }

  /** A call may take as long as a busy machine needs. */
  connect({ limits, ...options }: Partial<ConnectOptions> = {}): Promise<Client> {
    return connect({
      servers: this.server.url,
      ...(this.#options.group !== undefined && { group: this.#options.group }),
      ...options,
      limits: { deadlineMs: 60_000, ...limits },
    })
  }

  /** Starts a replica, perhaps once more; one that did not found the group stands by. */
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

  /** Starts these replicas, or all that found the group. Resolves when all that run follow the log. */
  async startAll(replicas = this.names): Promise<void> {
    for (const replica of replicas) await this.start(replica)
    await caughtUp(this.hosts)
  }

  /** It says good-bye, and may be started again. */
  async stop(replica: string): Promise<void> {
    await this.#hosts.get(replica)?.drain()
    this.#hosts.delete(replica)
  }

  async stopAll(): Promise<void> {
    await Promise.all([...this.#hosts.keys()].map((replica) => this.stop(replica)))
  }

  /** The replica that surely is the primary; undefined while there is none. */
  get primary(): string | undefined {
    return this.hosts.find(({ status }) => status[0]?.term?.isPrimary === true && status[0].term.leased)
      ?.replica
  }

  get backups(): ReadonlyArray<string> {
    return this.hosts.map(({ replica }) => replica).filter((replica) => replica !== this.primary)
  }

  /** Resolves with the primary, when it says that so many replicas are in sync. */
  inSync(size = this.#hosts.size): Promise<string> {
    return this.#primaryWhere((term) => term.inSync.length, size)
  }

  /** Resolves with the primary, when so many are in sync, and it has heard that they hold everything: nobody calls meanwhile. */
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

/** Waits until every replica follows the log: what is called from now on, all of them vote on. */
export function caughtUp(hosts: ReadonlyArray<Host>): Promise<void> {
  const pending = () => hosts.filter((each) => !each.caughtUp).map(({ replica }) => replica)
  return vi.waitFor(() => expect(pending()).toEqual([]), soon)
}

/** Waits until every replica has executed the same log, and has the same state. */
export function equal(hosts: ReadonlyArray<Host>): Promise<void> {
  const views = () =>
    hosts.map(({ status }) =>
      JSON.stringify(
        status.map((partition) => [partition.applied, partition.chain, partition.stateDigest()]),
      ),
    )
  return vi.waitFor(() => expect(new Set(views()).size).toBe(1), soon)
}
