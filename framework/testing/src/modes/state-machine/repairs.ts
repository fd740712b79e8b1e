import { ROBS } from "../../faults/faults.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { StateMachineScenario } from "./scenario.ts"

/**
 * Limits the replicas that have lost their disk and not yet recovered to the number of tolerated faults.
 * Scenarios allow time for recovery, but it can take longer on a bad network or while the log is down.
 */
export class Repairs {
  readonly #scenario: StateMachineScenario
  readonly #replicas: () => ReadonlyArray<SimulatedReplica>
  /** Indexes of the replicas that lost their disk. */
  readonly #robbed = new Set<number>()

  constructor(scenario: StateMachineScenario, replicas: () => ReadonlyArray<SimulatedReplica>) {
    this.#scenario = scenario
    this.#replicas = replicas
  }

  /** Whether a fault of this kind may be injected into this replica now. If so, records it as injected. */
  admits(kind: string, index: number): boolean {
    if (!ROBS.has(kind)) return true
    const { purpose, faults, liars } = this.#scenario
    const others = [...this.#robbed].filter((other) => other !== index && !this.#isWhole(other))
    const together = faults - liars.filter(({ heirOf }) => heirOf === undefined).length
    if (purpose === "survive" && others.length >= together) return false
    this.#robbed.add(index)
    return true
  }

  #isWhole(index: number): boolean {
    const replica = this.#replicas()[index]
    const isWhole = replica?.isUp === true && replica.protocol?.status.caughtUp === true
    if (isWhole) this.#robbed.delete(index)
    return isWhole
  }
}
