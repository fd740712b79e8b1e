import type { ReplicaId } from "@lockstep/core"
import type { TermStatus } from "@lockstep/replication"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import type { PrimaryBackupSetting } from "./scenario.ts"

/**
 * Checks durability by inspecting the disks whenever a primary acknowledges a write. The write must be on the
 * primary's disk, and on as many backup disks as the class's replication options require.
 *
 * The option `below: "degrade"` lets the primary lower the required number of backups when too few are
 * available. Once the log records a lower number, the checker uses that number.
 */
export class DurabilityChecker {
  readonly violations: Array<string> = []
  readonly #setting: PrimaryBackupSetting
  readonly #diskOf: (replica: ReplicaId) => SimulatedDisk | undefined
  /** For each term, the highest acknowledged journal position that this checker has already examined. */
  readonly #checked = new Map<number, number>()

  constructor(setting: PrimaryBackupSetting, diskOf: (replica: ReplicaId) => SimulatedDisk | undefined) {
    this.#setting = setting
    this.#diskOf = diskOf
  }

  check(replica: ReplicaId, current: TermStatus): void {
    const { term, committed, isPrimary } = current
    if (!isPrimary) return
    const before = this.#checked.get(term)
    this.#checked.set(term, committed)
    // a term's initial position was acknowledged by the previous primary
    if (before === undefined || committed <= before) return
    const others = current.inSync.filter((other) => other !== replica)
    const holders = others.filter((other) => this.#holds(other, committed)).length
    if (!this.#holds(replica, committed))
      this.violations.push(
        `${replica} acknowledged the write at position ${committed} before storing the write on its own disk`,
      )
    if (holders < this.#needed(current, others.length))
      this.violations.push(
        `${replica} acknowledged the write at position ${committed} when too few backups (${holders}) had the write on disk`,
      )
  }

  #needed(current: TermStatus, others: number): number {
    const { replication, acknowledgements, below, inSyncMin } = this.#setting
    if (replication === "synchronous") return Math.max(others, inSyncMin - 1)
    if (replication === "asynchronous") return 0
    return below === "degrade" && current.degraded ? current.acknowledgements : acknowledgements
  }

  #holds(replica: ReplicaId, position: number): boolean {
    return (this.#diskOf(replica)?.lastPosition ?? 0) >= position
  }
}
