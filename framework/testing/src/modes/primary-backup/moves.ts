import type { ReplicaId } from "@lockstep/core"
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
  const placed = withPool(ordinary, layout, random)
  const events = [...placed.events, ...generateLastInSyncLoss(placed, random)].toSorted(
    (a, b) => a.atMs - b.atMs,
  )
  return { ...placed, events, mode: "primary-backup-moves" }
}

/** In half of the asynchronous worlds, the backups fall out of sync, and the primary then dies or loses its disk. */
function generateLastInSyncLoss(
  { setting, durationMs }: MovesScenario,
  random: Random,
): ReadonlyArray<PrimaryBackupFault> {
  if (setting.replication !== "asynchronous" || random.chance(0.5)) return []
  const lateMs = setting.timing.backupTimeoutMs + 500
  const atMs = random.integer(500, durationMs - lateMs - 1)
  const common = { target: 0, amount: random.real() }
  return [
    { ...common, kind: BACKUPS_DOWN, atMs, durationMs: lateMs + random.exponential(500) },
    {
      ...common,
      kind: random.pick(["replica-dead", "replica-dead", "zone-dead", "zone-lost"]),
      atMs: atMs + lateMs,
      durationMs: random.exponential(2000),
      ofPrimary: true,
    },
  ]
}

const BACKUPS_DOWN = "backups-down"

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
    const budget = this.faultBudget
    const { listed } = this.operator
    if (fault.kind === BACKUPS_DOWN) {
      for (const { index } of listed.filter((host) => host.index !== budget.primary))
        super.inject({ ...fault, kind: fault.amount < 0.5 ? "crash" : "deaf", target: index }, happen)
      return
    }
    if (POOL_FAULTS.some((kind) => kind === fault.kind)) {
      const primary =
        fault.ofPrimary === true ? listed.findIndex(({ index }) => index === budget.primary) : -1
      return this.#strikeMachines(primary < 0 ? fault : { ...fault, target: primary }, happen)
    }
    super.inject({ ...fault, target: this.operator.victimsOf(fault)[0]?.index ?? 0 }, happen)
  }

  #strikeMachines(fault: PrimaryBackupFault, happen: ApplyFault): void {
    const budget = this.faultBudget
    const hosts = this.operator.victimsOf(fault)
    const victims = hosts.map(({ index }) => index)
    if (!(budget.isSpare(...victims) || this.#leavesSuccessor(hosts)) || !this.#leavesQuorum(fault)) return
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

  protected override survivors(): ReadonlyArray<ReplicaId> {
    return this.operator.hosts.filter(({ isDead }) => !isDead).map(({ name }) => name)
  }

  /** Whether an asynchronous group keeps a voter with a state that the log continues, for an unclean election. */
  #leavesSuccessor(victims: ReadonlyArray<SimulatedHost>): boolean {
    const { scenario, operator, log } = this.world
    const { firstSeq } = log.state("", false)
    const others = this.operator.hosts.filter(
      (host) => !victims.includes(host) && operator.stated.voters.includes(host.name),
    )
    return (
      scenario.setting.replication === "asynchronous" &&
      others.some(
        ({ index, progress }) =>
          this.faultBudget.hasDisk(index) && Math.max(1, progress?.applied ?? 0) >= firstSeq,
      )
    )
  }

  /** Whether a quorum of the voters outlives the fault, unless the operator can replace its victims. */
  #leavesQuorum({ kind }: PrimaryBackupFault): boolean {
    if (!kind.endsWith("-dead")) return true
    const { mode, scenario } = this.world
    const deaths = new Set(this.operator.hosts.flatMap(({ isDead, zone }) => (isDead ? zone : []))).size
    const isReplaceable = deaths === 0 && (kind === "replica-dead" || scenario.pool.zones > mode.replicas)
    return isReplaceable || deaths < mode.replicas - mode.quorum
  }
}
