import type { ReplicaId } from "@lockstep/core"

/** Who stands for the client, and who for the log, where a network is cut. */
export const CLIENT = "c"
export const LOG = "log"

export interface Ask {
  readonly to: ReplicaId
  readonly bytes: Uint8Array
  /** The client wants to know where nobody listens. */
  readonly token?: number | undefined
}

/** What is under way between the client, the log and replicas, and who hears whom. */
export class Network {
  /** A test may drop, double or reorder these. */
  readonly toLog: Array<{ readonly token: number; readonly bytes: Uint8Array }> = []
  readonly toClient: Array<{ readonly from: string; readonly bytes: Uint8Array }> = []
  readonly toReplica: Array<Ask> = []
  /** What the client asked, and the network is slow with. */
  slow: ReadonlyArray<Ask> = []
  isSlow: (to: ReplicaId, bytes: Uint8Array) => boolean = () => false
  /** Of what replicas tell each other, this does not get there. */
  isLost: (to: ReplicaId, bytes: Uint8Array) => boolean = () => false
  /** Nobody hears them, and they hear nobody; the log neither. */
  readonly cut = new Set<string>()
  /** The client hears nothing of this one. */
  mute: ReplicaId | undefined
  /** Who is connected to which server. Default: all to the same. */
  readonly servers = new Map<string, string>()
  #sides: ReadonlyArray<ReadonlyArray<string>> = []

  ask(ask: Ask): void {
    if (this.isSlow(ask.to, ask.bytes)) this.slow = [...this.slow, ask]
    else this.toReplica.push(ask)
  }

  /** Nobody hears anybody on another side. No sides: all hear all. */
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
