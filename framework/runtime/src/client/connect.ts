import { randomBytes } from "node:crypto"
import {
  ClientId,
  initialRoster,
  GroupName,
  type Partition,
  partitionOf,
  READS_THROTTLED_MARK,
} from "@lockstep/core"
import {
  checkSigningKey,
  type Connection,
  type ConnectionOptions,
  type GroupDescriptor,
  logIdentityOf,
  openConnection,
  messageSignerForLog,
} from "@lockstep/nats"
import {
  DEFAULT_CLIENT_LIMITS,
  type ClientCounts,
  type ClientLimits,
  type Dissent,
  type ReplicationMode,
} from "@lockstep/replication"
import { type Client, createClient } from "./client.ts"
import { ReplicaContractPoller } from "./contract-watch.ts"
import { sumClientCounts } from "./counts.ts"
import { findGroup } from "../group/find-group.ts"
import { PartitionClient } from "./partition-client.ts"
import { decodeSession, encodeSession, NotConverged, type SessionToken } from "./session.ts"
import { checkBaggageNames } from "../telemetry/traces/baggage.ts"

/** Options for {@link connect}. */
export interface ConnectOptions extends Omit<ConnectionOptions, "name"> {
  /** The replica group to call. Default: `"main"`. */
  readonly group?: string
  /** Connection name shown in NATS server monitoring. */
  readonly name?: string
  /**
   * The caller's name during development, under `develop()` or `lockstep dev`. Actors see it as
   * `context.callerName`, and their `allow` access rules are checked against it. A group that requires signed
   * messages ignores this option, and takes the name from the caller's signing key.
   */
  readonly callerName?: string
  /**
   * The `session` token of another client. This client then sees at least what that client has written and
   * read, even at another site. Default: a new session.
   */
  readonly session?: string
  /** Overrides for the client's timeouts and queue limits. `deadlineMs` is the timeout of a call. */
  readonly limits?: Partial<ClientLimits>
  /** Called for every replica vote that differs from the decided result. */
  readonly onDissent?: (dissent: Dissent) => void
  /**
   * Names of OpenTelemetry baggage entries to send with traced calls, for the replicas' spans and log
   * records. Default: none. The values are visible to replicas and in their logs. Commands must not depend on
   * them, because they are absent when a command is re-executed.
   */
  readonly baggage?: ReadonlyArray<string>
  /**
   * If true, call spans include the actor's key as `lockstep.actor.key`. Default: false, because keys may be
   * personal data.
   */
  readonly traceKeys?: boolean
}

/**
 * Connects to a replica group and returns a client for calling its actors.
 *
 * Rejects with LogUnavailable, ServerTooOld, UnknownGroup or UnsafeSetting, and with TypeError for an invalid
 * baggage name, session token or caller key. No call has been sent in any of these cases.
 *
 * @example
 * ```ts
 * import { connect } from "lockstep"
 *
 * declare class Counter {
 *   increment(): number
 * }
 *
 * const client = await connect({ servers: "nats://127.0.0.1:4222" })
 * const value = await client.actor(Counter, "visits").increment()
 * console.log(value)
 * await client.close()
 * ```
 */
export async function connect(options: ConnectOptions): Promise<Client> {
  const { name = "lockstep-client", limits, baggage = [] } = options
  checkBaggageNames(baggage)
  checkCallerName(options.callerName)
  const groupName = GroupName(options.group ?? "main")
  const connection = await openConnection({ ...options, name }, undefined, "messages")
  try {
    const group = await findGroup(connection, groupName)
    checkSigningKey(connection.key, group, "caller")
    const bounds = resolveLimits(limits)
    const batchBytesMax = Math.min(bounds.batchBytesMax, group.entryBytesMax - ENTRY_OVERHEAD_BYTES)
    const fitToServer = (): void => {
      bounds.batchBytesMax = Math.min(batchBytesMax, connection.payloadBytesMax - ENTRY_OVERHEAD_BYTES)
    }
    fitToServer()
    connection.onReconnect(fitToServer)
    const callers = new PartitionClients(connection, group, { ...options, limits: bounds })
    await callers.contracts.start()
    return createClient({
      group,
      agreedMode: (own) => {
        const agreed = callers.contracts.agreedMode(own)
        // Refresh here, because a caller that is rejected makes no calls, and only calls trigger a refresh.
        if (agreed?.kind !== own.kind) callers.contracts.refresh(performance.now())
        return agreed
      },
      callTo: (target, mode) => {
        let caller: PartitionClient | undefined
        return (...request) =>
          (caller ??= callers.of(mode, partitionOf(target, group.partitions))).invoke(...request)
      },
      counts: () => callers.counts,
      session: () => callers.session,
      converged: (deadlineMs) => callers.converged(deadlineMs),
      close: () => {
        callers.close()
        return connection.close()
      },
    })
  } catch (cause) {
    await connection.close()
    throw cause
  }
}

function checkCallerName(name: string | undefined): void {
  if (name !== undefined && !/^[A-Za-z0-9_-]{1,32}$/.test(name))
    throw new TypeError(
      `callerName must be 1 to 32 letters, digits, "_" or "-"; got ${JSON.stringify(name)}.`,
    )
}

type ResolvedConnectOptions = ConnectOptions & { readonly limits: ClientLimits }

/** Holds one {@link PartitionClient} per partition and mode, each created on first use. */
class PartitionClients {
  readonly contracts: ReplicaContractPoller
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #options: ResolvedConnectOptions
  readonly #client: string
  readonly #all = new Map<string, PartitionClient>()
  /** The session token that was passed to `connect()`. */
  readonly #initialSession: SessionToken

  constructor(connection: Connection, group: GroupDescriptor, options: ResolvedConnectOptions) {
    this.#connection = connection
    this.#group = group
    const caller =
      group.authority === undefined
        ? options.callerName
        : connection.key?.issued?.holder.slice("caller-".length)
    const random = randomBytes(12).toString("hex")
    this.#client =
      caller === undefined ? `c${random}` : `${caller}--${READS_THROTTLED_MARK}${random.slice(1)}`
    this.#options = options
    this.#initialSession = decodeSession(options.session ?? "", group)
    this.contracts = new ReplicaContractPoller(connection, group, ClientId(`${this.#client}-c`), () => {
      for (const partitionClient of this.#all.values()) partitionClient.checkMode()
    })
  }

  /**
   * The current session token, which has one part per partition. For a partition that this client has not
   * called, the part is copied from the token that was passed to `connect()`.
   */
  get session(): string {
    const token = new Map(this.#initialSession)
    for (const { partition, session } of this.#all.values())
      if (session !== undefined) token.set(partition, session)
    return encodeSession(token, this.#group)
  }

  async converged(deadlineMs: number): Promise<void> {
    const behind = await Promise.all([...this.#all.values()].map((one) => one.converged(deadlineMs)))
    const missing = new Set(behind.flat())
    if (missing.size > 0) throw new NotConverged([...missing].toSorted())
  }

  get counts(): ClientCounts {
    return sumClientCounts([...this.#all.values()].map(({ counts }) => counts))
  }

  of(mode: ReplicationMode, partition: Partition): PartitionClient {
    const id = `${partition}/${mode.clientKey}`
    const known = this.#all.get(id)
    if (known !== undefined) return known
    const { group, rosters, replicas, logIds } = this.#group
    const session = this.#initialSession.get(partition)
    const { onDissent = () => undefined, baggage = [], traceKeys = false, limits } = this.#options
    const created = new PartitionClient({
      mode,
      connection: this.#connection,
      contracts: this.contracts,
      signer: messageSignerForLog(this.#connection.key, logIdentityOf(this.#group, partition)),
      onDissent,
      baggage,
      traceKeys,
      options: {
        group,
        partition,
        roster: rosters[partition] ?? initialRoster(replicas),
        logId: logIds[partition] ?? "",
        // The underscore signals to replicas that this client understands outcome format 2. See
        // `readsFormat2`.
        client: ClientId(`${this.#client}_${this.#all.size}`),
        limits,
        contracts: this.contracts.stated,
        ...(session && { session }),
      },
    })
    this.#all.set(id, created)
    return created
  }

  close(): void {
    this.contracts.close()
    for (const partitionClient of this.#all.values()) partitionClient.close()
  }
}

/**
 * Fills in defaults for missing or undefined limits. Throws TypeError for an invalid value: a deadline of NaN
 * would never expire.
 */
function resolveLimits(limits: Partial<ClientLimits> = {}) {
  const given = Object.entries(limits).filter(([, value]) => value !== undefined)
  for (const [name, value] of given) {
    const min = name === "undecidedMax" ? 0 : 1
    if (!(typeof value === "number" && value >= min))
      throw new TypeError(`limits.${name} must be a number of at least ${min}; got ${String(value)}.`)
  }
  return { ...DEFAULT_CLIENT_LIMITS, ...Object.fromEntries(given) }
}

/**
 * Upper bound on the bytes that count towards a JetStream entry's size besides its payload: the subject, one
 * header and a signature.
 */
const ENTRY_OVERHEAD_BYTES = 512
