import type { ReplicaId } from "@lockstep/core"
import type { TermStatus } from "@lockstep/replication"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import type { Setting } from "./scenario.ts"

/**
 * Looks into all disks whenever a primary calls something acknowledged: it must be on its own, and on those of as many others as the class asks for,
 * or, where the class allows fewer and the log has said so, on so many.
 */
export class Custody {
  readonly broken: Array<string> = []
  readonly #setting: Setting
  readonly #diskOf: (replica: ReplicaId) => SimulatedDisk | undefined
  /** What a primary called acknowledged last, by term. */
  readonly #checked = new Map<number, number>()

  constructor(setting: Setting, diskOf: (replica: ReplicaId) => SimulatedDisk | undefined) {
    this.#setting = setting
    this.#diskOf = diskOf
  }

  watch(replica: ReplicaId, current: TermStatus): void {
    const { term, committed, isPrimary } = current
    if (!isPrimary) return
    const before = this.#checked.get(term)
    this.#checked.set(term, committed)
    // what it begins with was acknowledged by the one before
    if (before === undefined || committed <= before) return
    const others = current.inSync.filter((other) => other !== replica)
    const holders = others.filter((other) => this.#holds(other, committed)).length
    if (!this.#holds(replica, committed))
      this.broken.push(`${replica} acknowledged ${committed}, which is not on its own disk`)
    if (holders < this.#needed(current, others.length))
      this.broken.push(
        `${replica} acknowledged ${committed}, which is on the disks of ${holders} others only`,
      )
  }

  #needed(current: TermStatus, others: number): number {
    const { replication, acknowledgements, below } = this.#setting
    if (replication === "synchronous") return others
    if (replication === "asynchronous") return 0
    return below === "degrade" && current.degraded ? current.acknowledgements : acknowledgements
  }

  #holds(replica: ReplicaId, position: number): boolean {
    return (this.#diskOf(replica)?.lastPosition ?? 0) >= position
  }
}
