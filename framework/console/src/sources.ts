import { type Connection, type ConnectionOptions, openConnection } from "@lockstep/nats"
import {
  type Activity,
  type ActivitySource,
  type DissentList,
  GroupOutboxes,
  type GroupOverview,
  type Inspector,
  openInspector,
  type Trace,
} from "@lockstep/operator/readers"
import { flagsOf } from "@lockstep/operator/text"
import type { ConnectOptions } from "@lockstep/runtime"
import {
  type Api,
  type ApiClass,
  type ApiMethod,
  connectDynamic,
  type DynamicClient,
  type Json,
} from "lockstep/dynamic"
import { CallHistory } from "./call-history.ts"
import { Recent } from "./recent.ts"

/** The address names something that does not exist. The message says what does. */
export class NotFound extends Error {
  override readonly name = "NotFound"
}

const NO_ACTIVITY: Activity = { calls: [], errors: [], series: [], hasTraces: false, notes: [] }
/** Each SQL query takes a process and a snapshot. */
const QUERIES_MAX = 2
const OUTBOX_TIMEOUT_MS = 3000
/** The caller's name in a group without keys. */
const DEVELOPMENT_CALLER = "console"

/** The data behind the console's views. Each connection opens on first use, and a failed attempt is repeated. */
export class Sources implements AsyncDisposable {
  readonly groups: Recent<ReadonlyArray<GroupOverview>>
  readonly activity: Recent<Activity>
  /** The evidence of each group that votes. */
  readonly dissents = new Recent(() => this.#readDissents())
  readonly history = new CallHistory()
  readonly #options: ConsoleOptions
  readonly #opened = new Map<string, Promise<AsyncDisposable>>()
  #isClosed = false
  #queries = 0

  constructor(options: ConsoleOptions) {
    this.#options = options
    this.groups = new Recent(async () => [await options.observer.look()].flat())
    this.activity = new Recent(async () => (await options.activity?.look()) ?? NO_ACTIVITY)
  }

  /** The name under which the form calls. Undefined if the console is read-only. */
  get callerName(): string | undefined {
    const { caller } = this.#options
    return caller && (caller.callerName ?? DEVELOPMENT_CALLER)
  }

  /** Returns the names under which the form may call a method with an `allow` list, in a group without keys. */
  callerChoicesOf({ allow = [] }: ApiMethod): ReadonlyArray<string> {
    const { caller } = this.#options
    if (caller === undefined || caller.keyFile !== undefined) return []
    return allow.filter((name) => !name.includes(":")) // the others name sending actors
  }

  /** The flags with which a suggested command reaches the same groups, with a leading space. */
  get flags(): string {
    const { manifest, operator } = this.#options
    return flagsOf({
      manifest: manifest ?? "",
      servers: manifest === undefined ? [operator.servers].flat().join() : undefined,
    })
  }

  trace(id: string): Trace | undefined {
    return this.#options.activity?.trace(id)
  }

  /** Makes a call, in a trace of its own if traces are stored. */
  traced<Result>(call: () => Result): { readonly traceId?: string; readonly result: Result } {
    return this.#options.activity?.traced?.(call) ?? { result: call() }
  }

  readonly sql: SqlRunner = async (...query) => {
    const { sql } = this.#options
    if (sql === undefined) throw new Error("This console runs no queries. Use lockstep sql.")
    if (this.#queries >= QUERIES_MAX)
      throw new Error("Other queries are running. Try again when they have ended.")
    this.#queries++
    return await sql(...query).finally(() => this.#queries--)
  }

  async api(): Promise<Api> {
    return (await this.client()).describe()
  }

  /** Rejects with {@link NotFound}, unless a group that may host the class is silent. */
  async classOf(type: string): Promise<ApiClass> {
    const { classes, groups } = await this.api()
    const found = classes.find(({ name }) => name === type)
    if (found !== undefined) return found
    const silent = groups.find(({ problem }) => problem !== undefined)
    if (silent !== undefined)
      throw new Error(`The classes of group ${silent.name} are unknown: ${silent.problem}`)
    throw new NotFound(
      `There is no class ${JSON.stringify(type)}. Use one of: ${classes.map(({ name }) => name).join(", ")}.`,
    )
  }

  /** Returns the client of a caller. That of a read-only console has the operator's key, which cannot call. */
  async client(callerName: string | undefined = this.callerName): Promise<DynamicClient> {
    const groups = (await this.groups.get()).map(({ group }) => group)
    const { operator, caller = operator } = this.#options
    return this.#open(`client ${callerName} ${groups.join()}`, () =>
      connectDynamic({
        ...caller,
        ...(callerName !== undefined && { callerName }),
        name: "lockstep-console",
        groups,
      }),
    )
  }

  /** Rejects with {@link NotFound} if the console does not show the group. */
  async inspector(group: string): Promise<Inspector> {
    selectGroup(await this.groups.get(), group)
    return this.#open(`inspector ${group}`, () => openInspector({ ...this.#options.operator, group }))
  }

  /** Returns undefined for a group without messaging. Rejects like `inspector`. */
  async outboxes(group: string): Promise<GroupOutboxes | undefined> {
    selectGroup(await this.groups.get(), group)
    return GroupOutboxes.open(await this.#connection(), group, OUTBOX_TIMEOUT_MS)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isClosed = true
    await Promise.allSettled(
      [...this.#opened.values()].map(async (one) => (await one)[Symbol.asyncDispose]()),
    )
  }

  async #readDissents(): Promise<ReadonlyArray<DissentList>> {
    const voting = (await this.groups.get()).filter(({ replicas }) =>
      replicas.some(({ mode }) => mode.decides === "votes"),
    )
    return Promise.all(voting.map(async ({ group }) => (await this.inspector(group)).dissents()))
  }

  /** Returns the operator's connection. */
  #connection(): Promise<Connection> {
    return this.#open("operator", () =>
      openConnection({ ...this.#options.operator, name: "lockstep-console" }),
    )
  }

  #open<Resource extends AsyncDisposable>(name: string, open: () => Promise<Resource>): Promise<Resource> {
    if (this.#isClosed) return Promise.reject(new Error("The console is stopping."))
    const known = this.#opened.get(name) as Promise<Resource> | undefined // the name determines the type
    if (known !== undefined) return known
    const opening = open()
    this.#opened.set(name, opening)
    opening.catch(() => this.#opened.delete(name))
    return opening
  }
}

/** Returns the named group, or else the first. Throws {@link NotFound}. */
export function selectGroup(all: ReadonlyArray<GroupOverview>, name: string | undefined): GroupOverview {
  const found = all.find(({ group }) => (name ?? group) === group)
  if (found !== undefined) return found
  throw new NotFound(`No such group. Use one of: ${all.map(({ group }) => group).join(", ")}.`)
}

/** The settings of a console. It connects on first use, so it may start before the servers and replicas. */
export interface ConsoleOptions {
  /** 0 picks a free port. */
  readonly port: number
  /** The first segment of every path. Default: a random one. */
  readonly secret?: string
  /** Returns the current overview of one group, or of each group. The console shows exactly these groups. */
  readonly observer: { look(): Promise<GroupOverview | ReadonlyArray<GroupOverview>> }
  /** The operator's login, for state, dead letters and dissents. */
  readonly operator: Omit<ConnectionOptions, "name">
  /** The login for the calls of the console's form. Without it, the console is read-only. */
  readonly caller?: ConnectOptions | undefined
  /** The path of the manifest, for suggested commands. Without it, they name the servers. */
  readonly manifest?: string
  readonly activity?: ActivitySource | undefined
  readonly sql?: SqlRunner
}

/**
 * Runs a query on a new snapshot. The text is a file with all rows, or with `rowsMax` a {@link SqlResult} as JSON.
 * Rejects with an error whose message is for the user.
 */
export type SqlRunner = (
  query: string,
  output: "csv" | "json" | { readonly rowsMax: number },
  signal: AbortSignal,
) => Promise<{ readonly text: string; readonly warnings: ReadonlyArray<string> }>

/** The rows of a query, with their values in the JSON form. */
export interface SqlResult {
  /** `keyOf` names the class whose keys the column holds. */
  readonly columns: ReadonlyArray<{ readonly name: string; readonly keyOf?: string | undefined }>
  readonly rows: ReadonlyArray<ReadonlyArray<Json>>
}
