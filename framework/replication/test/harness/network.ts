import type { ReplicaId } from "@lockstep/core"

/** Names for the client and the log in network partitions. */
export const CLIENT = "c"
export const LOG = "log"

export interface Ask {
  readonly to: ReplicaId
  readonly bytes: Uint8Array
  /** Set if the client wants a no-responders notification. */
  readonly token?: number | undefined
}

/** Messages in flight between the client, the log and the replicas, and the connectivity between them. */
export class Network {
  /** A test may drop, duplicate or reorder the messages in these queues. */
  readonly toLog: Array<{ readonly token: number; readonly bytes: Uint8Array }> = []
  readonly toClient: Array<{ readonly from: string; readonly bytes: Uint8Array }> = []
  readonly toReplica: Array<Ask> = []
  /** Delayed client requests. */
  slow: ReadonlyArray<Ask> = []
  isSlow: (to: ReplicaId, bytes: Uint8Array) => boolean = () => false
  /** Selects the peer messages to drop. */
  isLost: (to: ReplicaId, bytes: Uint8Array) => boolean = () => false
  /** Isolated nodes, which reach nothing, including the log. */
  readonly cut = new Set<string>()
  /** A replica whose replies to the client are dropped. */
  mute: ReplicaId | undefined
  /** The NATS server of each node. By default all use the same one. */
  readonly servers = new Map<string, string>()
  #sides: ReadonlyArray<ReadonlyArray<string>> = []

  ask(ask: Ask): void {
    if (this.isSlow(ask.to, ask.bytes)) this.slow = [...this.slow, ask]
    else this.toReplica.push(ask)
  }

  /** Splits the network into sides that cannot reach each other. An empty list heals the partition. */
  partition(sides: ReadonlyArray<ReadonlyArray<string>>): void {
    this.#sides = sides
  }

  connects(a: string, b: string): boolean {
    const side = this.#sides.find((names) => names.includes(a))
    return !this.cut.has(a) && !this.cut.has(b) && (side === undefined || side.includes(b))
  }

  get isWhole(): boolean {
    return this.cut.size === 0 && this.#sides.length === 0
  }
}
