import { type ActorDefinition, defineActor, STATE_METHOD } from "@lockstep/actor"
import { OPERATOR_CALLER, Partition, type ReplicaId, sliceOf } from "@lockstep/core"
import type { Connection, GroupDescriptor } from "@lockstep/nats"
import { DEFAULT_CLIENT_LIMITS, type ReplicationMode } from "@lockstep/replication"
import { replicationModeOf } from "../classes/hosting.ts"
import type { ApiClass } from "../description/api.ts"
import { declarationOf, declareActor } from "../description/declaration.ts"
import { GroupClient } from "./group-client.ts"
import type { PartitionClient } from "./partition-client.ts"
import { InheritedSession } from "./session.ts"

/** An import resumes every call whose outcome is unknown, and all of its batches may time out together. */
const UNDECIDED_BATCHES_MAX = 4096

/** Sends the operator's calls to the actors of one class. They take the path of any other command. */
export class OperatorClient implements Disposable {
  readonly #client: GroupClient
  readonly #definition: ActorDefinition
  readonly #mode: ReplicationMode
  readonly #partitions: Array<PartitionClient | undefined> = []
  #readQuorum: number | undefined

  constructor(connection: Connection, group: GroupDescriptor, api: ApiClass, deadlineMs: number) {
    const actorClass = declareActor(declarationOf(api))
    this.#definition = defineActor(actorClass)
    this.#mode = replicationModeOf(actorClass)
    this.#client = new GroupClient(connection, group, {
      callerName: OPERATOR_CALLER,
      limits: { ...DEFAULT_CLIENT_LIMITS, deadlineMs, undecidedMax: UNDECIDED_BATCHES_MAX },
      inherited: new InheritedSession(""),
    })
  }

  /** Learns the replicas' quorums. Call this first. */
  start(): Promise<void> {
    return this.#client.contracts.start()
  }

  /**
   * Makes later calls see the writes of all replicas, which in a mode that merges they otherwise need not. Returns the
   * replicas that did not answer in time.
   */
  async seeAllWrites(deadlineMs: number): Promise<ReadonlyArray<ReplicaId>> {
    const { rosters } = this.#client.group
    if (this.#mode.checkReadQuorum !== undefined)
      this.#readQuorum = Math.max(...rosters.map(({ voters }) => voters.length))
    const silent = await Promise.all(
      rosters.map((_, index) => this.#senderOf(Partition(index)).adoptAll(deadlineMs)),
    )
    return [...new Set(silent.flat())]
  }

  /** `call` is an encoded `OperatorCall`. Rejects with the errors of a command. */
  send(key: string, call: Uint8Array): Promise<unknown> {
    const definition = this.#definition
    const sender = this.#senderOf(this.#client.partitionOf({ type: definition.type, key }))
    return sender.invoke(
      { definition, member: STATE_METHOD, key },
      sliceOf(call),
      undefined,
      this.#readQuorum,
    )
  }

  [Symbol.dispose](): void {
    this.#client.close()
  }

  #senderOf(partition: Partition): PartitionClient {
    return (this.#partitions[partition] ??= this.#client.partitionClientOf(this.#mode, partition))
  }
}
