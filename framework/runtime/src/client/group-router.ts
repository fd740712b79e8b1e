import { setTimeout as sleep } from "node:timers/promises"
import type { ActorDefinition } from "@lockstep/actor"
import { clientClosedError, GroupName, invariant, Overloaded } from "@lockstep/core"
import {
  checkJetStream,
  type Connection,
  describeGroup,
  type GroupDescriptor,
  listGroups,
  LogUnavailable,
  mayBeElecting,
  UnknownGroup,
} from "@lockstep/nats"
import type { ClientCounts, ClientLimits } from "@lockstep/replication"
import { CALLER_TIMEOUT_MS, findGroup } from "../group/find-group.ts"
import { derivedGroupName, derivedKindOf } from "../group/group-names.ts"
import { replicationModeOf, sharedSettingsOf } from "../classes/hosting.ts"
import type { ClientBackend, GroupBackend } from "./client.ts"
import { sumClientCounts } from "../telemetry/metrics/client-counts.ts"
import type { GroupClient } from "./group-client.ts"
import { outlastElection } from "./election-watch.ts"
import { type InheritedSession, joinSessions, NotConverged } from "./session.ts"
import { TIMER_MS_MAX } from "../timing/real-time.ts"

interface RouterOptions {
  readonly defaultGroup: GroupName
  readonly limits: ClientLimits
  readonly stretchMs?: number
  readonly inherited: InheritedSession
  readonly clientOf: (group: GroupDescriptor) => GroupClient
}

/** A call that waits for the lookup of its class's group. */
interface QueuedCall {
  readonly send: (group: GroupBackend) => Promise<unknown>
  readonly resolve: (result: Promise<unknown>) => void
  readonly reject: (error: unknown) => void
}

/** How long `connect()` still waits for the default group after a replica has announced another group. */
const DEFAULT_GROUP_GRACE_MS = 250
/** How long a list of groups is trusted to be complete. */
const LIST_FRESH_MS = 1000

/**
 * Finds the group of each class that a client calls, and opens it on first use. All groups share one
 * connection. A wrong guess is harmless, because replicas refuse a class that they do not host.
 */
export class GroupRouter implements ClientBackend {
  readonly #connection: Connection
  readonly #options: RouterOptions
  readonly #open = new Map<string, GroupClient>()
  readonly #opening = new Map<string, Promise<GroupClient>>()
  /** The classes whose groups are certain. */
  readonly #routes = new WeakMap<ActorDefinition, GroupClient>()
  /** The classes that go to the default group for as long as its replicas do not say what they host. */
  readonly #presumed = new WeakSet<ActorDefinition>()
  readonly #queues = new Map<ActorDefinition, Array<QueuedCall>>()
  /** All groups on the servers, as last listed. Undefined if the log has never answered. */
  #listed: ReadonlyArray<string> | undefined
  /** The groups that an earlier list had, and the last one lacks. */
  #lost: ReadonlyArray<string> = []
  #listedMs = Number.NEGATIVE_INFINITY
  /** The groups that replicas have announced while the log was unavailable. */
  readonly #announced = new Set<string>()
  /** Stands in for the default group in `client.group`. */
  #substitute: GroupDescriptor | undefined
  #isClosed = false

  constructor(connection: Connection, options: RouterOptions) {
    this.#connection = connection
    this.#options = options
  }

  /** Opens the default group, or makes sure that the project has another one. Rejects like `connect()`. */
  async start({ isNameGiven }: { readonly isNameGiven: boolean }): Promise<void> {
    const announced = Promise.withResolvers<GroupName>()
    const listing = isSoon(this.#list())
    const opening = this.#openGroup(this.#options.defaultGroup, announced.resolve)
    const openOther = async (name: GroupName): Promise<void> => {
      await sleep(DEFAULT_GROUP_GRACE_MS)
      if (!this.#open.has(this.#options.defaultGroup)) this.#substitute = (await this.#openGroup(name)).group
    }
    try {
      await Promise.all([listing, Promise.race([opening, announced.promise.then(openOther)])])
    } catch (cause) {
      if (cause instanceof UnknownGroup) this.#substitute = await this.#findSubstitute(isNameGiven)
      if (this.#substitute === undefined) throw cause
    }
  }

  get group(): GroupDescriptor {
    const group = this.#open.get(this.#options.defaultGroup)?.group ?? this.#substitute
    invariant(group !== undefined, "a started router knows a group")
    return group
  }

  groupOf(definition: ActorDefinition): GroupClient | undefined {
    const known = this.#routes.get(definition)
    if (known !== undefined || this.#queues.has(definition)) return known
    const { group, type } = definition
    const certain =
      group === undefined
        ? this.#openFamily(definition).find((one) => one.hosts(type))
        : this.#open.get(group)
    if (certain !== undefined) {
      this.#routes.set(definition, certain)
      return certain
    }
    // The replicas of the only group may be down.
    const only = this.#silentDefaultGroup(definition)
    if (only === undefined) return undefined
    if (performance.now() < this.#listedMs + LIST_FRESH_MS) this.#presumed.add(definition)
    return this.#presumed.has(definition) ? only : undefined
  }

  likelyGroupOf(definition: ActorDefinition): GroupClient | undefined {
    if (definition.group !== undefined) return undefined
    const only = this.#open.get(this.#options.defaultGroup)
    if (only === undefined || this.#familyNames(definition).length > 1) return undefined
    return fitOf(only, definition) === "none" ? undefined : only
  }

  withGroupOf(definition: ActorDefinition, send: QueuedCall["send"]): Promise<unknown> {
    const queue = this.#queues.get(definition) ?? []
    if (queue.length >= this.#options.limits.commandsMax)
      return Promise.reject(
        new Overloaded(`${queue.length} commands already wait for the group of ${definition.type}`),
      )
    const result = new Promise((resolve, reject) => void queue.push({ send, resolve, reject }))
    if (queue.length === 1) {
      this.#queues.set(definition, queue)
      void this.#sendQueued(definition, queue)
    }
    return result
  }

  get session(): string {
    // If every group is open, the remaining parts belong to groups that no longer exist.
    const isComplete = this.#listed?.every((name) => this.#open.has(name)) === true
    const rest = isComplete ? [] : this.#options.inherited.rest
    return joinSessions([...Array.from(this.#open.values(), ({ session }) => session), ...rest])
  }

  async converged(deadlineMs: number): Promise<void> {
    const behind = await Promise.all([...this.#open.values()].map((one) => one.converged(deadlineMs)))
    const missing = new Set(behind.flat())
    if (missing.size > 0) throw new NotConverged([...missing].toSorted())
  }

  get counts(): ClientCounts {
    const counts = sumClientCounts(Array.from(this.#open.values(), (one) => one.counts))
    const queued = [...this.#queues.values()].reduce((sum, { length }) => sum + length, 0)
    return { ...counts, waiting: counts.waiting + queued, unsent: counts.unsent + queued }
  }

  close(): Promise<void> {
    this.#isClosed = true
    for (const queue of this.#queues.values())
      for (const { reject } of queue.splice(0)) reject(clientClosedError())
    for (const one of this.#open.values()) one.close()
    return this.#connection.close()
  }

  /** Looks up a class's group, and then sends its queued calls at once, so that no later call overtakes them. */
  async #sendQueued(definition: ActorDefinition, queue: Array<QueuedCall>): Promise<void> {
    // Only a log that does not answer makes a lookup take this long.
    const { limits, stretchMs = 0 } = this.#options
    const deadlineMs = limits.deadlineMs + (mayBeElecting(this.#connection) ? stretchMs : 0)
    const lookup = Promise.withResolvers<GroupClient>()
    const onLate = (): void => lookup.reject(lookupError(definition, `no reply within ${deadlineMs} ms`))
    const timer = setTimeout(onLate, Math.min(deadlineMs, TIMER_MS_MAX)).unref()
    this.#lookUp(definition).then(lookup.resolve, lookup.reject)
    const [found] = await Promise.allSettled([lookup.promise])
    clearTimeout(timer)
    this.#queues.delete(definition)
    for (const { send, resolve, reject } of queue)
      try {
        if (found.status === "rejected") throw found.reason
        resolve(send(found.value))
      } catch (cause) {
        reject(cause instanceof LogUnavailable ? lookupError(definition, cause.detail) : cause)
      }
  }

  async #lookUp(definition: ActorDefinition): Promise<GroupClient> {
    const { group, type } = definition
    if (group !== undefined) return this.#openGroup(GroupName(group))
    const failures = await this.#searchFamily(definition)
    const family = this.#openFamily(definition)
    const home = family.find((one) => one.hosts(type))
    if (home !== undefined) return home
    const missing = family
      .flatMap(({ contracts }) => contracts.otherGroupOf(type) ?? [])
      .find((name) => this.#listed?.includes(name) === false)
    if (missing !== undefined) throw lookupError(definition, `the log of group ${missing} is missing`)
    const best = FITS.flatMap((fit) => family.filter((one) => fitOf(one, definition) === fit))[0]
    if (best !== undefined) return best
    const failure = failures.find((cause) => !(cause instanceof UnknownGroup))
    if (failure instanceof LogUnavailable)
      throw lookupError(definition, [...family.map(describeMode), failure.detail].join("; "))
    const { defaultGroup } = this.#options
    const lost = this.#lost.find(
      (name) =>
        name === defaultGroup ||
        derivedKindOf(name, defaultGroup, [definition.mode.kind]) === definition.mode.kind,
    )
    if (lost !== undefined) throw lookupError(definition, `the log of group ${lost} is missing`)
    // A group of another mode rejects the calls, and names both modes.
    if (failure === undefined && family[0] !== undefined) return family[0]
    throw failure ?? failures[0]
  }

  /** Opens the groups that may host a class, until one does. Returns the errors of those that failed. */
  async #searchFamily(definition: ActorDefinition): Promise<ReadonlyArray<unknown>> {
    const failures: Array<unknown> = []
    const home = Promise.withResolvers<void>()
    const tryGroup = (name: string): Promise<unknown> =>
      this.#openGroup(GroupName(name)).then(
        (one) => one.hosts(definition.type) && home.resolve(),
        (cause: unknown) => failures.push(cause),
      )
    const tryKnown = (): Promise<unknown> => Promise.all(this.#familyNames(definition).map(tryGroup))
    const listing = this.#list()
    const isListed = await isSoon(listing)
    // A call waits for silent replicas of the only group, and does not fail because the log is unavailable.
    if (this.#silentDefaultGroup(definition) !== undefined) {
      this.#presumed.add(definition)
      return failures
    }
    // Without a list, also try the name that the class's group would most likely have.
    const guess = derivedGroupName(this.#options.defaultGroup, definition.mode.kind)
    const attempts = isListed ? [tryKnown()] : [tryKnown(), tryGroup(guess), listing.then(tryKnown)]
    // A group that is down must not delay the calls to another.
    await Promise.race([home.promise, Promise.all(attempts)])
    return failures
  }

  /** Lists the groups on the servers. Returns false if the log is unavailable. */
  async #list(): Promise<boolean> {
    try {
      await checkJetStream(this.#connection)
      const names = await listGroups(this.#connection)
      this.#lost = [...this.#lost, ...(this.#listed ?? [])].filter((name) => !names.includes(name))
      this.#listed = names
      this.#listedMs = performance.now()
      return true
    } catch (cause) {
      if (cause instanceof LogUnavailable) return false
      throw cause
    }
  }

  /** Returns the default group if it is the only one known, may suit the class, and has reported no mode. */
  #silentDefaultGroup(definition: ActorDefinition): GroupClient | undefined {
    const only = this.likelyGroupOf(definition)
    const isSilent = only?.contracts.agreedMode(replicationModeOf(definition.actorClass)) === undefined
    return only !== undefined && isSilent && fitOf(only, definition) !== "kind" ? only : undefined
  }

  /** Returns the default group, and the known groups that are derived from it. */
  #familyNames({ mode }: ActorDefinition): ReadonlyArray<string> {
    const { defaultGroup } = this.#options
    const known = new Set([...(this.#listed ?? []), ...this.#announced, ...this.#open.keys()])
    return [defaultGroup, ...[...known].filter((name) => derivedKindOf(name, defaultGroup, [mode.kind]))]
  }

  #openFamily(definition: ActorDefinition): ReadonlyArray<GroupClient> {
    return this.#familyNames(definition).flatMap((name) => this.#open.get(name) ?? [])
  }

  /** Opens a group once. After a failure, the next use tries again. */
  #openGroup(name: GroupName, onOtherGroup?: (name: GroupName) => void): Promise<GroupClient> {
    const open = async (): Promise<GroupClient> => {
      const descriptor = await outlastElection(this.#connection, this.#options, () =>
        findGroup(this.#connection, name, (other) => {
          if (this.#announced.size < ANNOUNCED_MAX) this.#announced.add(other)
          onOtherGroup?.(other)
        }),
      )
      if (this.#isClosed) throw clientClosedError()
      const client = this.#options.clientOf(descriptor)
      await client.contracts.start()
      if (this.#isClosed) client.close()
      this.#open.set(name, client)
      return client
    }
    const known = this.#opening.get(name)
    if (known !== undefined) return known
    const opening = open()
    this.#opening.set(name, opening)
    opening.catch(() => this.#opening.delete(name))
    return opening
  }

  /**
   * Returns a group of a project that has no default group, or undefined if the default group's name is
   * probably a mistake. A group that records no classes counts only if the caller typed no name.
   */
  async #findSubstitute(isNameGiven: boolean): Promise<GroupDescriptor | undefined> {
    const { defaultGroup } = this.#options
    const names = await listGroups(this.#connection)
    const described = await Promise.allSettled(
      names.map((name) => describeGroup(this.#connection, GroupName(name))),
    )
    return described
      .flatMap((one) => (one.status === "fulfilled" ? one.value : []))
      .find(
        ({ group, createdFor }) =>
          derivedKindOf(group, defaultGroup, []) !== undefined ||
          (createdFor === undefined
            ? !isNameGiven
            : [defaultGroup, "*"].includes(createdFor.namedUnder ?? "")),
      )
  }
}

/** Bounds the names that a faulty replica can make a client try. */
const ANNOUNCED_MAX = 64

/** Whether the groups have been listed before a client would turn to the replicas. */
function isSoon(listing: Promise<boolean>): Promise<boolean> {
  return Promise.race([listing, sleep(CALLER_TIMEOUT_MS, false, { ref: false })])
}

/** How well a group may suit a class that it is not known to host, from best to worst. */
const FITS = ["settings", "unrecorded", "kind"] as const

function fitOf(
  { group, contracts }: GroupClient,
  { actorClass }: ActorDefinition,
): (typeof FITS)[number] | "none" {
  const mode = replicationModeOf(actorClass)
  const { createdFor } = group
  if ((createdFor?.mode ?? contracts.agreedMode(mode)?.kind ?? mode.kind) !== mode.kind) return "none"
  if (createdFor === undefined) return "unrecorded"
  return createdFor.settings === sharedSettingsOf(mode) ? "settings" : "kind"
}

function describeMode({ group: { group, createdFor } }: GroupClient): string {
  return `group ${group} hosts only ${createdFor?.mode ?? "other"} classes`
}

function lookupError({ type }: ActorDefinition, detail: string): Overloaded {
  return new Overloaded(
    `The group of ${type} could not be looked up (${detail})`,
    "The command was not sent; retry when the NATS servers and the group's replicas are available",
  )
}
