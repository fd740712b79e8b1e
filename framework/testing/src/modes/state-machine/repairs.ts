import { ROBS } from "../../faults/faults.ts"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { StateMachineScenario } from "./scenario.ts"

/**
 * Which replicas were robbed of what their disks held, and have not got it back: no more at a time than may be faulty. A scenario leaves them time for
 * that, but on a bad network, or without a log, it may take longer.
 */
export class Repairs {
  readonly #scenario: StateMachineScenario
  readonly #replicas: () => ReadonlyArray<SimulatedReplica>
  /** By index. */
  readonly #robbed = new Set<number>()

  constructor(scenario: StateMachineScenario, replicas: () => ReadonlyArray<SimulatedReplica>) {
    this.#scenario = scenario
    this.#replicas = replicas
  }

  /** Whether a fault of this kind may come over this replica now; then it does. */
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
