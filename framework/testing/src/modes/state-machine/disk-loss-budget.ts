import { DISK_LOSS_FAULTS } from "../../scenario/faults.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { StateMachineScenario } from "./scenario.ts"

/**
 * Prevents the simulator from injecting a disk loss while too many replicas are still recovering from earlier
 * disk losses. The limit is the number of faulty replicas that the group tolerates. Scenarios leave time for
 * recovery between faults, but recovery can take longer on a bad network or while the log is down.
 */
export class DiskLossBudget {
  readonly #scenario: StateMachineScenario
  readonly #replicas: () => ReadonlyArray<SimulatedReplica>
  /** Indexes of the replicas that lost their disk. */
  readonly #lostDisks = new Set<number>()

  constructor(scenario: StateMachineScenario, replicas: () => ReadonlyArray<SimulatedReplica>) {
    this.#scenario = scenario
    this.#replicas = replicas
  }

  /** Whether a fault of this kind may be injected into this replica now. If so, records it as injected. */
  admits(kind: string, index: number): boolean {
    if (!DISK_LOSS_FAULTS.has(kind)) return true
    const { purpose, faults, liars } = this.#scenario
    const others = [...this.#lostDisks].filter((other) => other !== index && !this.#hasRecovered(other))
    const together = faults - liars.filter(({ heirOf }) => heirOf === undefined).length
    if (purpose === "survive" && others.length >= together) return false
    this.#lostDisks.add(index)
    return true
  }

  #hasRecovered(index: number): boolean {
    const replica = this.#replicas()[index]
    const hasRecovered = replica?.isUp === true && replica.protocol?.status.caughtUp === true
    if (hasRecovered) this.#lostDisks.delete(index)
    return hasRecovered
  }
}
