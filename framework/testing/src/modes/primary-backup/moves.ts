import type { MoveProgress } from "@lockstep/replication"
import type { SimulatedHost } from "../../placement/host.ts"
import { type PoolHooks, SimulatedPool } from "../../placement/pool.ts"
import { type PlacedScenario, POOL_FAULTS, withPool } from "../../placement/scenario.ts"
import { LOG_AND_CLIENT_FAULTS } from "../../scenario/faults.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { Random } from "../../scheduler/random.ts"
import type { ApplyFault, SimulatedMode } from "../../simulator/mode.ts"
import type { World } from "../../simulator/world.ts"
import { checkPrimaryBackupRun } from "./checks.ts"
import { generatePrimaryBackupScenario } from "./generate.ts"
import { primaryBackupMode } from "./mode.ts"
import { PrimaryBackupRun } from "./run.ts"
import type { PrimaryBackupFault, PrimaryBackupScenario } from "./scenario.ts"

type MovesScenario = PrimaryBackupScenario & PlacedScenario

/** Primary-backup worlds whose partition moves through a pool while replicas fail. */
export const primaryBackupMovesMode: SimulatedMode<MovesScenario, MovesRun> = {
  ...primaryBackupMode,
  kind: "primary-backup-moves",
  workloads: [],
  generate: generateMovesScenario,
  shrinkCandidates: () => [],
  createRun: (world, random) => new MovesRun(world, random),
  check: (run) => run.operator.check(checkPrimaryBackupRun(run)),
}

function generateMovesScenario(seed: number, limits: ScenarioConstraints): MovesScenario {
  const random = new Random(`moves ${seed}`)
  const ordinary = generatePrimaryBackupScenario(seed, { ...limits, purpose: "survive" })
  const { replicas } = ordinary.setting
  const layout = { replicas, voters: replicas, zones: replicas + random.integer(0, 1) }
  return { ...withPool(ordinary, layout, random), mode: "primary-backup-moves" }
}

/** The run of a partition whose replicas come and go with its roster. */
export class MovesRun extends PrimaryBackupRun implements PoolHooks {
  declare readonly world: World<MovesScenario>
  readonly quietMs = 12_000
  #pool: SimulatedPool | undefined

  /** Created on first use, when the world has its replicas. */
  get operator(): SimulatedPool {
    return (this.#pool ??= new SimulatedPool(this.world, this))
  }

  override inject(fault: PrimaryBackupFault, happen: ApplyFault): void {
    if (LOG_AND_CLIENT_FAULTS.some((kind) => kind === fault.kind)) return happen(fault)
    const victims = this.operator.victimsOf(fault).map(({ index }) => index)
    if (!POOL_FAULTS.some((kind) => kind === fault.kind))
      return super.inject({ ...fault, target: victims[0] ?? 0 }, happen)
    const budget = this.faultBudget
    if (!budget.isSpare(...victims) || !this.#leavesQuorum(fault)) return
    happen(fault, (end) => {
      for (const index of victims) budget.begin(fault.kind, index)
      end(() => victims.forEach((index) => budget.end(index)))
      this.operator.strike(fault)
    })
  }

  complete(): void {
    this.operator.complete()
  }

  answerOf({ progress }: SimulatedHost): MoveProgress | undefined {
    return progress
  }

  whyNeeded({ name }: SimulatedHost): string | undefined {
    const isInSync = this.succession.quorums[0]?.inSync.some(({ replica }) => replica === name)
    return isInSync === true ? "it is in the in-sync set" : undefined
  }

  /** Whether an in-sync replica outlives the fault, and a quorum of the voters unless the victims can be replaced. */
  #leavesQuorum(fault: PrimaryBackupFault): boolean {
    const { kind } = fault
    if (!kind.endsWith("-dead")) return true
    const dead = [...this.operator.victimsOf(fault), ...this.operator.hosts.filter(({ isDead }) => isDead)]
    if (this.succession.electable.every(({ replica }) => dead.some(({ name }) => name === replica)))
      return false
    const { mode, scenario } = this.world
    const deaths = new Set(this.operator.hosts.flatMap(({ isDead, zone }) => (isDead ? zone : []))).size
    const isReplaceable = deaths === 0 && (kind === "replica-dead" || scenario.pool.zones > mode.replicas)
    return isReplaceable || deaths < mode.replicas - mode.quorum
  }
}
