import type { Life } from "@lockstep/replication"
import { ROBS } from "../../faults/faults.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { PrimaryBackupScenario } from "./scenario.ts"
import type { Quorum, Succession } from "./succession.ts"

/**
 * Decides whether a primary-backup group can tolerate another fault. A replica counts as impaired from the
 * start of a fault until the fault has ended and the log lists the replica's current incarnation as in sync.
 */
export class Margin {
  readonly #scenario: PrimaryBackupScenario
  readonly #succession: Succession
  readonly #replicas: () => ReadonlyArray<SimulatedReplica>
  readonly #incarnationOf: (index: number) => string | undefined
  /** Number of active faults, by replica index. */
  readonly #harmed = new Map<number, number>()
  /** Indexes of the replicas whose disks have lost data. */
  readonly #robbed = new Set<number>()

  constructor(options: {
    readonly scenario: PrimaryBackupScenario
    readonly succession: Succession
    readonly replicas: () => ReadonlyArray<SimulatedReplica>
    /** Returns the id of a replica's current incarnation. */
    readonly incarnationOf: (index: number) => string | undefined
  }) {
    this.#scenario = options.scenario
    this.#succession = options.succession
    this.#replicas = options.replicas
    this.#incarnationOf = options.incarnationOf
  }

  /** Index of the primary, if there is one. */
  get primary(): number | undefined {
    const { primary } = this.#succession
    const index = this.#replicas().findIndex(({ replica }) => replica === primary?.replica)
    return index < 0 ? undefined : index
  }

  /**
   * Whether the group can lose this replica and its disk, because the remaining in-sync replicas hold every
   * acknowledged write.
   */
  isSpare(index: number): boolean {
    this.#recover()
    const { setting, faults } = this.#scenario
    const { quorums } = this.#succession
    const harmed = new Set([...this.#harmed.keys(), index].filter((each) => this.#isNamed(each, quorums)))
    if (harmed.size > faults) return false
    const isLossy = setting.replication === "asynchronous"
    return quorums.every(({ inSync, acknowledgements }) => {
      const left = inSync.filter((life) => this.#isIn(life) && !harmed.has(this.#indexOf(life)))
      return left.length >= (isLossy ? 1 : Math.max(1, inSync.length - acknowledgements))
    })
  }

  /** Whether a fault of this kind may be injected into this replica now. */
  allows(kind: string, index: number): boolean {
    if (this.#scenario.purpose !== "survive" || this.isSpare(index)) return true
    // asynchronous mode reports its losses, but needs an operator if no replica that has read the log is left
    const isLossy = this.#scenario.setting.replication === "asynchronous"
    if (isLossy) return !ROBS.has(kind) && this.#areDisksWhole
    // a replica whose disk is intact comes back with all its data
    return !ROBS.has(kind) || this.#areEnoughWithout(index)
  }

  /** Whether every acknowledged write would still be on an intact disk if this replica lost its disk. */
  #areEnoughWithout(index: number): boolean {
    this.#recover()
    const robbed = new Set([...this.#robbed, index])
    return this.#succession.quorums.every(({ inSync, acknowledgements }) => {
      const whole = inSync.filter((life) => !robbed.has(this.#indexOf(life)))
      return whole.length >= Math.max(1, inSync.length - acknowledgements)
    })
  }

  /** Whether all replicas may lose power at once. Requires that no member's disk has lost data. */
  get allowsPowerFailure(): boolean {
    this.#recover()
    return this.#scenario.purpose !== "survive" || this.#areDisksWhole
  }

  get #areDisksWhole(): boolean {
    const { quorums } = this.#succession
    return ![...this.#robbed].some((index) => this.#isNamed(index, quorums))
  }

  begin(kind: string, index: number): void {
    this.#harmed.set(index, (this.#harmed.get(index) ?? 0) + 1)
    if (ROBS.has(kind)) this.#robbed.add(index)
  }

  end(index: number): void {
    this.#harmed.set(index, Math.max(0, (this.#harmed.get(index) ?? 0) - 1))
  }

  #recover(): void {
    const [{ inSync } = { inSync: [] }] = this.#succession.quorums
    for (const [index, faults] of this.#harmed) {
      const replica = this.#replicas()[index]
      const isBack = replica?.isUp === true && inSync.some((life) => this.#isIn(life, index))
      if (faults > 0 || !isBack) continue
      this.#harmed.delete(index)
      this.#robbed.delete(index)
    }
  }

  /** Whether this replica is in sync, or is a voter that will be in sync once it has caught up. */
  #isNamed(index: number, quorums: ReadonlyArray<Quorum>): boolean {
    const replica = this.#replicas()[index]?.replica
    return quorums.some(
      ({ inSync, voters }) =>
        voters.some((voter) => voter === replica) || inSync.some((life) => life.replica === replica),
    )
  }

  #indexOf(life: Life): number {
    return this.#replicas().findIndex(({ replica }) => replica === life.replica)
  }

  /**
   * Whether `member` is the replica's current incarnation. Before the first election the incarnation is empty
   * and matches any.
   */
  #isIn(life: Life, index = this.#indexOf(life)): boolean {
    const replica = this.#replicas()[index]
    if (replica?.replica !== life.replica) return false
    return life.incarnation === "" || life.incarnation === this.#incarnationOf(index)
  }
}
