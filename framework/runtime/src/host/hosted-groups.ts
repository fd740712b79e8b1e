import { setTimeout as sleep } from "node:timers/promises"
import { Injector } from "@lockstep/actor"
import { ReplicaId, printableLines } from "@lockstep/core"
import { IncompleteGroup, LogUnavailable, UnknownGroup } from "@lockstep/nats"
import { readStoredFacts } from "../group/group-facts.ts"
import { notifyListener } from "../group/listener.ts"
import type { HostEvent } from "../reports/host-event.ts"
import { type CreateGroup, type GroupHostOptions, planGroups } from "./group-plan.ts"
import type { HostOptions } from "./host-options.ts"
import type { GroupHost, Host, HostReport, WaitingGroup } from "./running-host.ts"
import { StoredStateServer } from "./stored-state-server.ts"
import { checkMovedClasses } from "../group/moved-classes.ts"

/** The operations on a single group. */
interface GroupOperations {
  readonly host: (options: GroupHostOptions) => Promise<GroupHost>
  readonly create: CreateGroup
}

/** The last failure to join a group. */
interface Wait {
  readonly error: Error
  readonly isNew: boolean
  /** Present if the group's logs are missing. */
  readonly missing?: GroupHostOptions
}

/** Pause between attempts to join a group. */
const RETRY_MS = 500
/** Interval at which an unchanged reason to wait is reported again. */
const REMINDER_MS = 30_000

/** Hosts all groups of one replica, and keeps trying to join those that are not available. */
export class HostedGroups {
  readonly #options: HostOptions
  readonly #defaultGroup: string
  readonly #operations: GroupOperations
  readonly #running = new Map<string, GroupHost>()
  /** The names of the groups in the order of the latest plan. */
  #order: ReadonlyArray<string> = []
  readonly #waits = new Map<string, Wait>()
  readonly #injector: Injector
  readonly #stored = new StoredStateServer()
  /** The latest `group-waits` event of each group that has not been joined since. */
  readonly #reported = new Map<string, { readonly name: string; readonly atMs: number }>()
  /** The groups that the replica has left because of a restore. */
  readonly #retired = new Set<string>()
  readonly #draining = new AbortController()
  #isJoining = true
  #hasFailed = false

  private constructor(options: HostOptions, operations: GroupOperations) {
    this.#options = options
    this.#defaultGroup = options.group ?? "main"
    this.#operations = operations
    this.#injector = new Injector(options.dependencies)
  }

  /** Resolves once the replica hosts at least one group. Rejects with the errors of `host()`. */
  static async start(options: HostOptions, operations: GroupOperations): Promise<Host> {
    const groups = new HostedGroups(options, operations)
    try {
      const first = await groups.#joinFirst()
      void groups.#joinRest()
      return groups.#asHost(first)
    } catch (cause) {
      await groups.#drain()
      throw cause
    }
  }

  async #joinFirst(): Promise<GroupHost> {
    const { wait } = this.#options
    for (;;) {
      await this.#attempt()
      const [first] = this.#hosts
      if (first === undefined && wait === undefined) throw [...this.#waits.values()][0]?.error
      wait?.signal?.throwIfAborted()
      await this.#reportWaits()
      if (first !== undefined) return first
      await sleep(RETRY_MS, undefined, wait)
    }
  }

  async #joinRest(): Promise<void> {
    const { signal } = this.#draining
    this.#isJoining = true
    try {
      while (this.#waits.size > 0) {
        await sleep(RETRY_MS, undefined, { signal })
        await this.#attempt()
        signal.throwIfAborted()
        await this.#reportWaits()
      }
      this.#isJoining = false
    } catch (cause) {
      if (signal.aborted) return
      this.#hasFailed = true
      const [group = this.#defaultGroup] = this.#waits.keys()
      this.#emit({ event: "group-failed", group, error: String(cause) })
    }
  }

  /** Tries once to join every group that the replica does not host. Rejects if waiting cannot help. */
  async #attempt(): Promise<void> {
    const [before, waits] = [new Map(this.#waits), new Map<string, Wait>()]
    const plan = await planGroups(this.#options, this.#operations.create).catch((cause: unknown) => {
      if (!mayPass(cause)) throw cause
      return { groups: [], incomplete: cause }
    })
    if (plan.groups.length > 0) this.#order = plan.groups.map(({ group }) => group)
    const missing = plan.groups.filter(({ group }) => !this.#running.has(group))
    checkMovedClasses(this.#options, plan.groups)
    const results = await Promise.allSettled(missing.map((options) => this.#join(options)))
    for (const [index, options] of missing.entries()) {
      const result = results[index]
      if (result?.status !== "rejected") continue
      const error: unknown = result.reason
      if (!mayPass(error)) throw error
      const isNew = error instanceof UnknownGroup && !this.#retired.has(options.group) && !hasHosted(options)
      waits.set(options.group, {
        error,
        isNew,
        ...(!(error instanceof LogUnavailable) && { missing: options }),
      })
    }
    if (plan.incomplete !== undefined) {
      const unknown = this.#order.filter((group) => !this.#running.has(group) && !waits.has(group))
      for (const group of unknown.length > 0 ? unknown : [this.#defaultGroup])
        waits.set(group, { error: plan.incomplete, isNew: this.#waits.get(group)?.isNew ?? false })
    }
    // A group that has retired during this attempt has a new entry, which must stay.
    for (const [group, wait] of before) if (this.#waits.get(group) === wait) this.#waits.delete(group)
    for (const [group, wait] of waits) this.#waits.set(group, wait)
  }

  async #join(options: GroupHostOptions): Promise<void> {
    const { group, groupCount, onEvent } = options
    if (this.#draining.signal.aborted) return
    const isOnlyGroup = groupCount === 1 && group === this.#defaultGroup
    const running = await this.#operations.host({
      ...options,
      injector: this.#injector,
      otherGroups: () =>
        this.#draining.signal.aborted ? [] : this.#hosts.filter((one) => one.group.group !== group),
      isCacheStale: this.#retired.has(group) || this.#stored.serves(group),
      onEvent: (event) => {
        if (event.event === "retired" && options.wait !== undefined) this.#retire(group, event.detail)
        // A blocked process answers no question, so this may be the only sign of the cause.
        if (event.event === "stuck" && onEvent === undefined) console.error(printableLines(event.error))
        onEvent?.(isOnlyGroup ? event : { ...event, group })
      },
    })
    if (this.#draining.signal.aborted) return running.drain()
    this.#running.set(group, running)
    if (this.#reported.delete(group)) this.#emit({ event: "group-joined", group })
    await this.#stored.stop(group)
  }

  /** Waits again for a group that has stopped because of a restore. */
  #retire(group: string, detail: string): void {
    this.#running.delete(group)
    this.#retired.add(group)
    this.#waits.set(group, { error: new Error(detail), isNew: false })
    if (!this.#isJoining) void this.#joinRest()
  }

  /** Tells the listener why the replica waits, and tells operators what it holds of the missing groups. */
  async #reportWaits(): Promise<void> {
    for (const { missing } of this.#waits.values())
      if (missing !== undefined) await this.#stored.serve(missing)
    const atMs = performance.now()
    for (const [group, { error }] of this.#waits) {
      const last = this.#reported.get(group)
      if (last?.name === error.name && atMs < last.atMs + REMINDER_MS) continue
      this.#reported.set(group, { name: error.name, atMs })
      this.#emit({ event: "group-waits", group, detail: String(error) })
    }
  }

  #emit(event: HostEvent): void {
    notifyListener(this.#options.onEvent, event)
  }

  get #hosts(): ReadonlyArray<GroupHost> {
    const names = new Set([...this.#order, ...this.#running.keys()])
    return [...names].flatMap((group) => this.#running.get(group) ?? [])
  }

  get #waiting(): ReadonlyArray<WaitingGroup> {
    return [...this.#waits].map(([group, { error, isNew }]) => ({ group, reason: String(error), isNew }))
  }

  async #drain(options?: Parameters<Host["drain"]>[0]): Promise<void> {
    this.#draining.abort()
    await Promise.all([this.#stored.close(), ...this.#hosts.map((one) => one.drain(options))])
    await this.#injector.close()
  }

  #asHost(first: GroupHost): Host {
    const hosts = (): ReadonlyArray<GroupHost> => this.#hosts
    const waiting = (): ReadonlyArray<WaitingGroup> => this.#waiting
    const hasFailed = (): boolean => this.#hasFailed
    return {
      replica: ReplicaId(this.#options.replica),
      get group() {
        return (hosts()[0] ?? first).group
      },
      get build() {
        return (hosts()[0] ?? first).build
      },
      get groups() {
        return hosts()
      },
      get waiting() {
        return waiting()
      },
      get status() {
        return hosts().flatMap(({ status }) => status)
      },
      get logs() {
        return hosts().flatMap(({ logs }) => logs)
      },
      get live() {
        return !hasFailed() && hosts().every(({ live }) => live)
      },
      get caughtUp() {
        return hosts().every(({ caughtUp }) => caughtUp) && waiting().every(({ isNew }) => isNew)
      },
      report() {
        return reportOf(this, first)
      },
      handOver: (request) => hosts().forEach((one) => one.handOver(request)),
      drain: (options) => this.#drain(options),
      [Symbol.asyncDispose]: () => this.#drain(),
    }
  }
}

/** Whether a failure to join a group may pass without a change to the replica's configuration. */
function mayPass(error: unknown): error is Error {
  if (error instanceof LogUnavailable) return !error.isRefused
  return error instanceof UnknownGroup || error instanceof IncompleteGroup
}

function hasHosted({ dataDir, group, replica }: GroupHostOptions): boolean {
  return dataDir !== undefined && readStoredFacts(dataDir, { group, replica }) !== undefined
}

function reportOf({ groups, waiting, live, caughtUp }: Host, first: GroupHost): HostReport {
  const reports = groups.map((one) => one.report())
  return {
    ...(reports[0] ?? first.report()),
    live,
    caughtUp,
    partitions: reports.flatMap(({ partitions }) => partitions),
    ...(reports.length > 1 && { groups: reports }),
    ...(waiting.length > 0 && { waiting }),
  }
}
