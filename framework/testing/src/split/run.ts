import type { SimulatedReplicaHooks } from "../cluster/replica-environment.ts"
import type { Fault } from "../scenario/faults.ts"
import type { ModeSpecificRunHooks } from "../simulator/mode.ts"
import type { PhasedWorld, World } from "../simulator/world.ts"
import { SplitDeployment } from "./deployment.ts"
import type { SplittingMode } from "./partition.ts"
import type { SplitScenario } from "./scenario.ts"
import { type SplitAudit, SplitSettlement } from "./settlement.ts"

/** A run of two groups that split. Its own world only has the clock and the faults, and each partition is a neighbour. */
export class SplitRun implements ModeSpecificRunHooks {
  readonly deployment: SplitDeployment
  readonly neighbours: ReadonlyArray<PhasedWorld>
  readonly logSkewMs = 0
  /** Undefined if the groups have not come to rest. */
  audit: SplitAudit | undefined
  readonly #settlement: SplitSettlement

  constructor(world: World<SplitScenario>, mode: SplittingMode) {
    this.deployment = new SplitDeployment(world, mode)
    this.#settlement = new SplitSettlement(this.deployment)
    this.neighbours = this.deployment.groups.flatMap(({ partitions }) => partitions.map((one) => one.world))
  }

  generateClockRate(): number {
    return 1
  }

  hooksFor(): SimulatedReplicaHooks {
    return { isRetired: true, onStart: () => ({ definitions: new Map() }), step: () => [] }
  }

  schedule(): void {
    // The neighbours stop their spare replicas when they begin.
    this.deployment.world.schedule.after(0, "the groups start", () => this.deployment.start())
  }

  inject(fault: Fault): void {
    this.deployment.inject(fault)
  }

  allowsFault(): boolean {
    return true
  }

  heal(): void {
    this.deployment.heal()
  }

  settle(): void {
    this.audit = this.#settlement.settle()
  }
}
