import { randomBytes } from "node:crypto"
import { ClientId, genesisRoster, GroupName, type Partition, partitionOf } from "@lockstep/core"
import {
  checkKey,
  type Connection,
  type ConnectionOptions,
  type GroupDescriptor,
  logIdentityOf,
  openConnection,
  signerOf,
} from "@lockstep/nats"
import {
  CLIENT_LIMITS,
  type ClientCounts,
  type ClientLimits,
  type Dissent,
  type ReplicationMode,
} from "@lockstep/replication"
import { type Client, clientWith } from "./client.ts"
import { ContractWatch } from "./contract-watch.ts"
import { totalOf } from "./counts.ts"
import { findGroup } from "../group/find-group.ts"
import { PartitionClient } from "./partition-client.ts"
import { decodeSession, encodeSession, NotConverged, type Told } from "./session.ts"
import { checkBaggage } from "../telemetry/traces/baggage.ts"

/** Where a group is, and what the client may take up. */
export interface ConnectOptions extends Omit<ConnectionOptions, "name"> {
  /** The replica group to call. Default: `"main"`. */
  readonly group?: string
  /** Shown in the servers' connection lists. */
  readonly name?: string
  /**
   * The name that `allow` and `context.callerName` see under `develop()` and `lockstep dev`. A signed group takes
   * the name from the key instead.
   */
  readonly callerName?: string
  /**
   * What a caller was told before, as the `session` of another client says: whatever answers now has seen that, too, also at another site. Default: nothing.
   */
  readonly session?: string
  /** Bounds of everything that waits; `deadlineMs` is how long a call may take. */
  readonly limits?: Partial<ClientLimits>
  /** Told of every vote that differed from what was decided. */
  readonly onDissent?: (dissent: Dissent) => void
  /**
   * Names of OpenTelemetry baggage entries that travel with a call that is traced, for spans and log records of replicas. Default: none. Replicas and their logs see
   * them, and a command must not decide by them: a replica that executes it once more has none.
   */
  readonly baggage?: ReadonlyArray<string>
  /** Spans of calls name the actor's key (`lockstep.actor.key`). Default: false, because a key may be personal data. */
  readonly traceKeys?: boolean
}

/**
 * Connects to a replica group.
 *
 * Rejects with LogUnavailable, ServerTooOld, UnknownGroup or UnsafeSetting, and with TypeError for what is no name of a baggage entry, no session, or no caller's key:
 * nothing was sent then.
 */
export async function connect(options: ConnectOptions): Promise<Client> {
  const { name = "lockstep-client", limits, baggage = [] } = options
  checkBaggage(baggage)
  checkCallerName(options.callerName)
  const groupName = GroupName(options.group ?? "main")
  const connection = await openConnection({ ...options, name }, undefined, "messages")
  try {
    const group = await findGroup(connection, groupName)
    checkKey(connection.key, group, "caller")
    const bounds = boundsOf(limits)
    const batchBytesMax = Math.min(bounds.batchBytesMax, group.entryBytesMax - ENTRY_OVERHEAD_BYTES)
    const fitToServer = (): void => {
      bounds.batchBytesMax = Math.min(batchBytesMax, connection.payloadBytesMax - ENTRY_OVERHEAD_BYTES)
    }
    fitToServer()
    connection.onReconnect(fitToServer)
    const callers = new PartitionClients(connection, group, { ...options, limits: bounds })
    await callers.contracts.start()
    return clientWith({
      group,
      agreedMode: (own) => {
        const agreed = callers.contracts.agreedMode(own)
        // a refused caller makes no calls that would refresh the contracts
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
      `callerName is ${JSON.stringify(name)}, and must be 1 to 32 letters, digits, "_" or "-"`,
    )
}

type Bounded = ConnectOptions & { readonly limits: ClientLimits }

/** One for each partition that is called, and each mode: made when it is needed first. */
class PartitionClients {
  readonly contracts: ContractWatch
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #options: Bounded
  readonly #client: string
  readonly #all = new Map<string, PartitionClient>()
  /** What the caller was told before. */
  readonly #before: Told

  constructor(connection: Connection, group: GroupDescriptor, options: Bounded) {
    this.#connection = connection
    this.#group = group
    const caller =
      group.authority === undefined
        ? options.callerName
        : connection.key?.issued?.holder.slice("caller-".length)
    this.#client = `${caller === undefined ? "c" : `${caller}--`}${randomBytes(12).toString("hex")}`
    this.#options = options
    this.#before = decodeSession(options.session ?? "", group)
    this.contracts = new ContractWatch(connection, group, ClientId(`${this.#client}-c`), () => {
      for (const partitionClient of this.#all.values()) partitionClient.checkMode()
    })
  }

  /** Of partitions that are not called here, it is what it was. */
  get session(): string {
    const told = new Map(this.#before)
    for (const { partition, session } of this.#all.values())
      if (session !== undefined) told.set(partition, session)
    return encodeSession(told, this.#group)
  }

  async converged(deadlineMs: number): Promise<void> {
    const behind = await Promise.all([...this.#all.values()].map((one) => one.converged(deadlineMs)))
    const missing = new Set(behind.flat())
    if (missing.size > 0) throw new NotConverged([...missing].toSorted())
  }

  get counts(): ClientCounts {
    return totalOf([...this.#all.values()].map(({ counts }) => counts))
  }

  of(mode: ReplicationMode, partition: Partition): PartitionClient {
    const id = `${partition}/${mode.clientKey}`
    const known = this.#all.get(id)
    if (known !== undefined) return known
    const { group, rosters, replicas, logIds } = this.#group
    const session = this.#before.get(partition)
    const { onDissent = () => undefined, baggage = [], traceKeys = false, limits } = this.#options
    const made = new PartitionClient({
      mode,
      connection: this.#connection,
      contracts: this.contracts,
      signer: signerOf(this.#connection.key, logIdentityOf(this.#group, partition)),
      onDissent,
      baggage,
      traceKeys,
      options: {
        group,
        partition,
        roster: rosters[partition] ?? genesisRoster(replicas),
        logId: logIds[partition] ?? "",
        // the underscore tells replicas that this client reads outcome format 2: see readsFormat2
        client: ClientId(`${this.#client}_${this.#all.size}`),
        limits,
        contracts: this.contracts.stated,
        ...(session && { session }),
      },
    })
    this.#all.set(id, made)
    return made
  }

  close(): void {
    this.contracts.close()
    for (const partitionClient of this.#all.values()) partitionClient.close()
  }
}

/** What is left out, or undefined, is as it is by default. Throws TypeError: a call that is compared with NaN would wait for ever. */
function boundsOf(limits: Partial<ClientLimits> = {}) {
  const given = Object.entries(limits).filter(([, value]) => value !== undefined)
  for (const [name, value] of given) {
    const min = name === "undecidedMax" ? 0 : 1
    if (!(typeof value === "number" && value >= min))
      throw new TypeError(`limits.${name} is ${String(value)}, and must be a number from ${min}`)
  }
  return { ...CLIENT_LIMITS, ...Object.fromEntries(given) }
}

/** What JetStream counts towards the size of an entry beside its payload: the subject, one header and a signature, at most. */
const ENTRY_OVERHEAD_BYTES = 512
