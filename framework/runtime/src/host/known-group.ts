import {
  type Connection,
  extendGroup,
  type GroupDescriptor,
  readStreamState,
  streamName,
} from "@lockstep/nats"
import { Partition } from "@lockstep/core"

/** A replica's descriptor of its group. A split adds partitions to it, perhaps before the metadata has their count. */
export class KnownGroup {
  readonly #connection: Connection
  #descriptor: GroupDescriptor

  constructor(connection: Connection, descriptor: GroupDescriptor) {
    this.#connection = connection
    this.#descriptor = descriptor
  }

  get descriptor(): GroupDescriptor {
    return this.#descriptor
  }

  /** Returns the number of partitions in the metadata, or 0 if the group has other logs by now. */
  async readPublished(): Promise<number> {
    const { group, logIds } = this.#descriptor
    const { logId, partitions } = await readStreamState(this.#connection, streamName(group, Partition(0)))
    return logId === logIds[0] ? partitions : 0
  }

  /** Reads the logs that the descriptor lacks. Rejects with LogUnavailable or GroupMismatch. */
  async extendTo(partitions: number): Promise<void> {
    if (partitions <= this.#descriptor.partitions) return
    const extended = await extendGroup(this.#connection, this.#descriptor, partitions)
    if (partitions > this.#descriptor.partitions) this.#descriptor = extended
  }
}
