import { type RunHandle, type RunStatus, checkActorKey } from "@lockstep/actor"
import {
  clientClosedError,
  type Diverged,
  Forbidden,
  InvalidArgument,
  invariant,
  LockstepError,
  type NoQuorum,
  type OutcomeUnknown,
  Overloaded,
} from "@lockstep/core"
import { checkSigningKey, type Connection, openConnection } from "@lockstep/nats"
import { executorsOf } from "@lockstep/replication"
import { clientSettingsOf, type ConnectOptions } from "../client/connect.ts"
import { outlastElection } from "../client/election-watch.ts"
import { GroupClient } from "../client/group-client.ts"
import { retry } from "../client/retry.ts"
import { RunHandles, type SendToRun } from "../client/run-handles.ts"
import { type EventOptions, subscribe } from "../events/subscribe.ts"
import type { EventSubscription } from "../events/subscription.ts"
import { withNonOpenTelemetryParentSpan } from "../telemetry/traces/foreign-span.ts"
import { parseTraceparent } from "../telemetry/traces/traceparent.ts"
import type { Api, ApiClass, ApiMethod } from "../description/api.ts"
import { isOperator } from "./group-watch.ts"
import { type KeyPage, type KeyPageOptions, readKeyPage } from "./key-page.ts"
import { resolveDefaultGroup } from "../telemetry/traces/dev-server.ts"
import { isSameGroup, ProjectWatch } from "./project-watch.ts"
import { type CallOptions, type CallResult, RemoteClass, SESSIONS_AFTER } from "./remote-class.ts"
import { declaredResultOf } from "./result.ts"

/** Options for {@link connectDynamic}. */
export interface DynamicConnectOptions extends Omit<ConnectOptions, "session"> {
  /**
   * The groups to use, as far as they exist. Default: the default group, the groups that are named after it, and
   * the groups that the project's classes name.
   */
  readonly groups?: ReadonlyArray<string>
}

/** A client that calls actors by the names of their classes and methods. It needs none of their code. */
export interface DynamicClient extends AsyncDisposable {
  /**
   * The description of the project. It is the same object for as long as the description is the same, and so
   * are its classes and methods. A change, such as an upgrade, shows within a few seconds.
   */
  readonly api: Api
  /**
   * The groups in which enough replicas for a command are running. The client asks every second, and counts a
   * silent replica for three seconds.
   */
  readonly servingGroups: ReadonlyArray<string>
  /** Whether `servingGroups` has a group. */
  readonly isConnected: boolean
  /** Returns `api`. With `refresh`, the client asks the log and the replicas first. */
  describe(options?: { readonly refresh?: boolean }): Promise<Api>
  /**
   * Returns a class's description, and asks the replicas again if the name is unknown. Rejects with
   * {@link UnknownTarget}, or with Overloaded while a group that may host the class has not described itself,
   * or has lost its log.
   */
  classOf(type: string): Promise<ApiClass>
  /** Returns a method's description. Rejects like `classOf`. */
  methodOf(type: string, method: string): Promise<ApiMethod>
  /**
   * Calls a command or a query. Rejects with the errors of a typed client's call and those of `methodOf`. An
   * invalid `reads` is an InvalidArgument, and an invalid `session` is an {@link InvalidSession}. The result of a
   * workflow is the id of its run: see `run`. A result has only the fields that `returns` declares.
   */
  call(
    type: string,
    key: string,
    method: string,
    args?: ReadonlyArray<unknown>,
    options?: CallOptions,
  ): Promise<CallResult>
  /**
   * Returns the handle of a workflow's run, like `Client.run`. Throws InvalidArgument if `id` is not the id of
   * a run.
   */
  run(id: string): RunHandle
  /** Resumes a call that failed with an unknown outcome, like `Client.retry`. */
  retry(error: NoQuorum | OutcomeUnknown | Diverged): Promise<CallResult>
  /**
   * Returns the token for the next call after a failed one, because a command that throws may keep its changes.
   * Returns undefined if the call was refused before it was sent.
   */
  sessionAfter(error: LockstepError): string | undefined
  /** Returns one page of the keys of a class's actors. The keys are unsorted. Rejects like `Client.keys`. */
  keys(type: string, options?: KeyPageOptions): Promise<KeyPage>
  /** Returns the number of an actor's partition, like `Client.partitionOf`. Also rejects like `classOf`. */
  partitionOf(type: string, key: string): Promise<number>
  /**
   * Subscribes to a class's events, like `Client.events`. Rejects with InvalidArgument if the class has no
   * events, and with the errors of `classOf`.
   */
  events(type: string, options?: EventOptions): Promise<EventSubscription>
  /** Rejects all pending calls and disconnects. */
  close(): Promise<void>
}

/**
 * The project has no class or method of this name.
 *
 * Effect: Nothing was executed.
 *
 * Remedy: Use one of the names that the message lists.
 */
export class UnknownTarget extends InvalidArgument {}

/**
 * Connects to NATS, and returns a client that needs none of the classes' code. With the operator's key, the
 * client describes the project but cannot call it.
 *
 * Rejects like `connect()`. The log must be available, but the replicas need not be: each group of `api` then has
 * a `problem` until they start.
 *
 * @example
 * ```ts
 * import { connectDynamic } from "lockstep/dynamic"
 *
 * await using client = await connectDynamic({ servers: "nats://127.0.0.1:4222" })
 * const { result } = await client.call("Counter", "visits", "increment")
 * console.log(result)
 * ```
 */
export async function connectDynamic(options: DynamicConnectOptions): Promise<DynamicClient> {
  const settings = clientSettingsOf(options)
  const connection = await openConnection({ name: "lockstep-client", ...options }, undefined, "messages")
  const defaultGroup = resolveDefaultGroup(connection, settings.defaultGroup)
  const client = new ProjectClient(connection, { ...settings, defaultGroup }, options.groups)
  try {
    await client.start()
    return client
  } catch (cause) {
    await client.close()
    throw cause
  }
}

type Settings = ReturnType<typeof clientSettingsOf>

/** A class of the current description. */
interface KnownClass {
  readonly api: ApiClass
  readonly methods: ReadonlyMap<string, ApiMethod>
  /** Created on first use. */
  remote?: RemoteClass
}

/** The least time between two refreshes for unknown names, so that wrong names cannot flood the replicas. */
const MISS_REFRESH_MS = 250
const NAMES_SHOWN_MAX = 20

class ProjectClient implements DynamicClient {
  readonly #connection: Connection
  readonly #settings: Settings
  readonly #project: ProjectWatch
  readonly #groups = new Map<string, GroupClient>()
  readonly #closing = new AbortController()
  readonly #runs = new RunHandles()
  #classes: ReadonlyMap<string, KnownClass> = new Map()
  #miss = { atMs: Number.NEGATIVE_INFINITY, refreshed: Promise.resolve() }

  constructor(connection: Connection, settings: Settings, groups: ReadonlyArray<string> | undefined) {
    this.#connection = connection
    this.#settings = settings
    this.#project = new ProjectWatch(connection, { defaultGroup: settings.defaultGroup, groups }, () =>
      this.#follow(),
    )
  }

  async start(): Promise<void> {
    await outlastElection(this.#connection, this.#settings, () => this.#project.start())
    if (isOperator(this.#connection)) return
    for (const { name } of this.api.groups)
      checkSigningKey(this.#connection.key, this.#project.descriptorOf(name) ?? {}, "caller")
  }

  get api(): Api {
    return this.#project.api
  }

  get servingGroups(): ReadonlyArray<string> {
    return this.#project.servingGroups
  }

  get isConnected(): boolean {
    return this.servingGroups.length > 0
  }

  async describe({ refresh = false } = {}): Promise<Api> {
    if (refresh) await this.#project.refresh()
    return this.api
  }

  async classOf(type: string): Promise<ApiClass> {
    return (this.#classes.get(type) ?? (await this.#find(type))).api
  }

  async methodOf(type: string, method: string): Promise<ApiMethod> {
    const found =
      this.#classes.get(type)?.methods.get(method) ?? (await this.#find(type, method)).methods.get(method)
    invariant(found !== undefined, "the class that was found has the method")
    return found
  }

  call(
    type: string,
    key: string,
    method: string,
    args: ReadonlyArray<unknown> = [],
    options: CallOptions = {},
  ): Promise<CallResult> {
    const known = this.#classes.get(type)
    if (known?.methods.has(method) !== true)
      return this.#find(type, method).then(() => this.call(type, key, method, args, options))
    try {
      const remote = this.#remoteOf(known)
      const member = remote.members.get(method)
      invariant(member !== undefined, "a declared class has the methods of its description")
      const parent = options.traceparent === undefined ? undefined : parseTraceparent(options.traceparent)
      if (parent === undefined) return remote.call(key, member, args, options)
      const span = { ...parent, isSampled: parent.traceFlags % 2 === 1, isRemote: true }
      return withNonOpenTelemetryParentSpan(span, () => remote.call(key, member, args, options))
    } catch (cause) {
      return Promise.reject(cause)
    }
  }

  run(id: string): RunHandle {
    let found: string | undefined
    const send: SendToRun = async (member, { group, type, key, token }) => {
      const known = this.#classes.get(type) ?? (await this.#find(type))
      if (known.api.group !== group || executorsOf(known.api.mode.kind) !== "all") return null
      found = group
      const { result } = await this.#remoteOf(known).call(key, member, [token], {})
      const status = result as RunStatus | null // the result of both built-in methods
      const { target = "", workflow } = known.methods.get(status?.workflow ?? "") ?? {}
      if (status?.result === undefined || workflow === undefined) return status
      return { ...status, result: await declaredResultOf(target, workflow.result, status.result) }
    }
    return this.#runs.handleOf(
      id,
      Object.assign(send, { sourceOf: () => this.#groups.get(found ?? "")?.events }),
    )
  }

  async retry(error: NoQuorum | OutcomeUnknown | Diverged): Promise<CallResult> {
    const next = SESSIONS_AFTER.get(error)
    if (next === undefined) throw error
    try {
      return { result: await retry(error), session: next() }
    } catch (cause) {
      if (cause instanceof LockstepError) SESSIONS_AFTER.set(cause, next)
      throw cause
    }
  }

  sessionAfter(error: LockstepError): string | undefined {
    return SESSIONS_AFTER.get(error)?.()
  }

  async keys(type: string, options: KeyPageOptions = {}): Promise<KeyPage> {
    const remote = this.#remoteOf(this.#classes.get(type) ?? (await this.#find(type)))
    return readKeyPage(remote.client, remote, options)
  }

  async partitionOf(type: string, key: string): Promise<number> {
    checkActorKey(type, key)
    const { client } = this.#remoteOf(this.#classes.get(type) ?? (await this.#find(type)))
    return client.partitionOf({ type, key })
  }

  async events(type: string, options?: EventOptions): Promise<EventSubscription> {
    const { client, definition } = this.#remoteOf(this.#classes.get(type) ?? (await this.#find(type)))
    if (!definition.messaging)
      throw new InvalidArgument(
        `the events of ${type}`,
        "the class has no events, because it lacks `messaging: true`",
      )
    const backend = { groupOf: () => client, withGroupOf: () => Promise.resolve() }
    return subscribe({ backend, closed: this.#closing.signal }, definition.actorClass, options)
  }

  close(): Promise<void> {
    this.#closing.abort()
    this.#runs.close()
    this.#classes = new Map()
    this.#project.close()
    for (const client of this.#groups.values()) client.close()
    return this.#connection.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Takes over a new description, and closes the clients of groups that no longer exist. */
  #follow(): void {
    for (const [name, client] of this.#groups) {
      const group = this.#project.descriptorOf(name)
      if (group !== undefined && isSameGroup(group, client.group)) {
        client.follow(group)
        continue
      }
      this.#groups.delete(name)
      client.close()
    }
    const knownOf = (api: ApiClass): KnownClass => {
      const old = this.#classes.get(api.name)
      return old?.api === api ? old : { api, methods: new Map(api.methods.map((one) => [one.name, one])) }
    }
    this.#classes = new Map(this.api.classes.map((api) => [api.name, knownOf(api)]))
  }

  /** Looks for a class, or a class with a method, that may have been deployed since the last refresh. */
  async #find(type: string, method?: string): Promise<KnownClass> {
    const nowMs = performance.now()
    if (nowMs >= this.#miss.atMs + MISS_REFRESH_MS)
      this.#miss = { atMs: nowMs, refreshed: this.#project.refresh() }
    await this.#miss.refreshed
    if (this.#closing.signal.aborted) throw clientClosedError()
    const known = this.#classes.get(type)
    if (known !== undefined && (method === undefined || known.methods.has(method))) return known
    if (known !== undefined)
      throw new UnknownTarget(type, missingText("method", method ?? "", [...known.methods.keys()]))
    const lost = this.#project.lostGroupOf(type)
    if (lost !== undefined)
      throw new Overloaded(
        `The log of group ${lost}, which may host the class ${quoted(type)}, is missing from the NATS servers`,
        "The call was not sent; retry when the group has been restored",
      )
    const silent = this.api.groups.find(({ problem }) => problem !== undefined)
    if (silent === undefined)
      throw new UnknownTarget("the project", missingText("class", type, [...this.#classes.keys()]))
    throw new Overloaded(
      `The class ${quoted(type)} is not known, and group ${silent.name} may host it: ${silent.problem}`,
      "The call was not sent; retry when the group's replicas are available",
    )
  }

  #remoteOf(known: KnownClass): RemoteClass {
    if (known.remote !== undefined) return known.remote
    const { name, group } = known.api
    if (isOperator(this.#connection))
      throw new Forbidden(name, "the operator's key cannot call actors", "; connect with the key of a caller")
    let client = this.#groups.get(group)
    if (client === undefined) {
      const descriptor = this.#project.descriptorOf(group)
      if (descriptor === undefined)
        throw new Overloaded(`Group ${group} of ${name} no longer exists`, "The call was not sent")
      client = new GroupClient(this.#connection, descriptor, this.#settings)
      this.#groups.set(group, client)
      void client.contracts.start() // calls are safe without the contracts
    }
    return (known.remote = new RemoteClass(known.api, client))
  }
}

function missingText(kind: "class" | "method", name: string, names: ReadonlyArray<string>): string {
  const shown = names.slice(0, NAMES_SHOWN_MAX).join(", ")
  return `there is no ${kind} ${quoted(name)}, only ${shown}${names.length > NAMES_SHOWN_MAX ? " and others" : ""}`
}

function quoted(name: string): string {
  return JSON.stringify(String(name).slice(0, 128))
}
