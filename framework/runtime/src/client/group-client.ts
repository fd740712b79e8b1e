import { randomBytes } from "node:crypto"
import {
  ClientId,
  initialRoster,
  OPERATOR_CALLER,
  type Partition,
  partitionOf,
  type ReplicaId,
  CLIENT_CAPABILITY_MARKS,
} from "@lockstep/core"
import {
  checkSigningKey,
  type Connection,
  type GroupDescriptor,
  logIdentityOf,
  messageSignerForLog,
} from "@lockstep/nats"
import type { ClientCounts, ClientLimits, Dissent, ReplicationMode } from "@lockstep/replication"
import { NatsEventSource } from "./nats-event-source.ts"
import type { GroupBackend } from "./client.ts"
import { type AgreedReplicationMode, ReplicaContractPoller } from "./contract-watch.ts"
import { sumClientCounts } from "../telemetry/metrics/client-counts.ts"
import { PartitionClient } from "./partition-client.ts"
import { encodeSession, type InheritedSession, type SessionToken } from "./session.ts"

/** The options of `connect()` that apply to each group. */
export interface GroupClientOptions {
  readonly callerName?: string
  readonly limits: ClientLimits
  readonly inherited: InheritedSession
  readonly onDissent?: (dissent: Dissent) => void
  readonly baggage?: ReadonlyArray<string>
  readonly traceKeys?: boolean
  readonly compactTraces?: boolean
}

/** Calls one group. Holds one {@link PartitionClient} per partition and mode, each created on first use. */
export class GroupClient implements GroupBackend {
  readonly group: GroupDescriptor
  readonly contracts: ReplicaContractPoller
  readonly #connection: Connection
  readonly #options: GroupClientOptions
  readonly #client: string
  readonly #all = new Map<string, PartitionClient>()
  /** This group's part of the session token that was passed to `connect()`. */
  readonly #initialSession: SessionToken
  #events: NatsEventSource | undefined

  constructor(connection: Connection, group: GroupDescriptor, options: GroupClientOptions) {
    const isOperator = options.callerName === OPERATOR_CALLER
    checkSigningKey(connection.key, group, isOperator ? "operator" : "caller")
    this.#connection = connection
    this.group = group
    const caller =
      group.authority === undefined || isOperator
        ? options.callerName
        : connection.key?.issued?.holder.slice("caller-".length)
    const random = randomBytes(12).toString("hex")
    const marked = `${CLIENT_CAPABILITY_MARKS}${random.slice(CLIENT_CAPABILITY_MARKS.length)}`
    this.#client = caller === undefined ? `c${marked}` : `${caller}--${marked}`
    const limits = { ...options.limits }
    const batchBytesMax = Math.min(limits.batchBytesMax, group.entryBytesMax - ENTRY_OVERHEAD_BYTES)
    const fitToServer = (): void => {
      limits.batchBytesMax = Math.min(batchBytesMax, connection.payloadBytesMax - ENTRY_OVERHEAD_BYTES)
    }
    fitToServer()
    connection.onReconnect(fitToServer)
    this.#options = { ...options, limits }
    this.#initialSession = options.inherited.take(group)
    this.contracts = new ReplicaContractPoller(connection, group, ClientId(`${this.#client}-c`), () => {
      for (const partitionClient of this.#all.values()) partitionClient.checkMode()
    })
  }

  agreedMode(own: ReplicationMode): AgreedReplicationMode {
    const agreed = this.contracts.agreedMode(own)
    // Refresh here, because a caller that is rejected makes no calls, and only calls trigger a refresh.
    if (agreed?.kind !== own.kind) this.contracts.refresh(performance.now())
    return agreed
  }

  callTo(...[target, mode]: Parameters<GroupBackend["callTo"]>): ReturnType<GroupBackend["callTo"]> {
    let caller: PartitionClient | undefined
    return (...request) =>
      (caller ??= this.partitionClientOf(
        mode,
        target.partition ?? partitionOf(target, this.group.partitions),
      )).invoke(...request)
  }

  get events(): NatsEventSource {
    return (this.#events ??= new NatsEventSource(this.#connection, this.group, {
      client: ClientId(`${this.#client}-e`),
      deadlineMs: this.#options.limits.deadlineMs,
      contracts: this.contracts,
    }))
  }

  /** Whether the group was created for the class, or most of its running replicas say that they host it. */
  hosts(type: string): boolean {
    return this.group.createdFor?.classes.includes(type) === true || this.contracts.lists(type)
  }

  /**
   * The current session token, which has one part per partition. For a partition that this client has not
   * called, the part is copied from the token that was passed to `connect()`.
   */
  get session(): string {
    const own = new Map<Partition, Uint8Array>()
    for (const client of this.#all.values()) {
      // Classes with different quorums have a client each, and the later position counts.
      const [{ partition, session }, other] = [client, own.get(client.partition)]
      if (session !== undefined && (other === undefined || client.adopt(other))) own.set(partition, session)
    }
    return encodeSession(new Map([...this.#initialSession, ...own]), this.group)
  }

  /** Returns the replicas that did not confirm before the deadline. */
  async converged(deadlineMs: number): Promise<ReadonlyArray<ReplicaId>> {
    const behind = await Promise.all([...this.#all.values()].map((one) => one.converged(deadlineMs)))
    return behind.flat()
  }

  get counts(): ClientCounts {
    return sumClientCounts([...this.#all.values()].map(({ counts }) => counts))
  }

  /** Returns the client for one mode and partition, and creates it on first use. */
  partitionClientOf(mode: ReplicationMode, partition: Partition): PartitionClient {
    const id = `${partition}/${mode.clientKey}`
    const known = this.#all.get(id)
    if (known !== undefined) return known
    const { group, rosters, replicas, logIds } = this.group
    const session = this.#initialSession.get(partition)
    const { onDissent = () => undefined, baggage = [], traceKeys = false, limits } = this.#options
    const created = new PartitionClient({
      mode,
      connection: this.#connection,
      contracts: this.contracts,
      signer: messageSignerForLog(this.#connection.key, logIdentityOf(this.group, partition)),
      onDissent,
      baggage,
      traceKeys,
      compactTraces: this.#options.compactTraces === true,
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
 * Upper bound on the bytes that count towards a JetStream entry's size besides its payload: the subject, one
 * header and a signature.
 */
const ENTRY_OVERHEAD_BYTES = 512
