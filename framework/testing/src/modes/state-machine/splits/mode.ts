import { SKIPPED_DETAIL } from "@lockstep/actor"
import { invariant, type ReplicaId } from "@lockstep/core"
import {
  type DeadLetter,
  encodeCheckpointRequest,
  type ExecutionWitness,
  isRunOpen,
} from "@lockstep/replication"
import type { CheckReport } from "../../../checkers/check-report.ts"
import type { SimulatedReplicaHooks } from "../../../cluster/replica-environment.ts"
import type { Scenario } from "../../../scenario/scenario.ts"
import type { Random } from "../../../scheduler/random.ts"
import type { SimulatedMode } from "../../../simulator/mode.ts"
import type { World } from "../../../simulator/world.ts"
import { checkSplitRun } from "../../../split/checks.ts"
import type { PartitionWorld } from "../../../split/host.ts"
import type { SimulatedMachine } from "../../../split/machine.ts"
import type { SplitPartitionRun, SplittingMode } from "../../../split/partition.ts"
import { SplitRun } from "../../../split/run.ts"
import {
  generateSplitScenario,
  type GroupTraits,
  smallerSplitScenariosOf,
  type SplitScenario,
} from "../../../split/scenario.ts"
import { Findings } from "../../../world-checks/findings.ts"
import { findDisagreements } from "../checks.ts"
import { generateLiars } from "../generate.ts"
import { replicationOf } from "../mode.ts"
import { withTrueAttestations } from "../moves.ts"
import { StateMachineRun } from "../run.ts"
import type { StateMachineScenario } from "../scenario.ts"
import { stuckPlanOf } from "../stuck-calls.ts"
import { workloadOf } from "./workload.ts"

/** Simulates two linked state machine groups that split while their actors pay each other. */
export const splitsMode: SimulatedMode<SplitScenario<StateMachineScenario>, SplitRun> = {
  kind: "splits",
  generate: (seed, limits) =>
    generateSplitScenario(seed, { ...limits, mode: "splits" }, (common, random) => {
      const traits = generateGroup(common, random)
      return limits.stuckCalls === true ? withStuckCalls(traits, random) : traits
    }),
  shrinkCandidates: smallerSplitScenariosOf,
  replication: ({ groups }) => replicationOf(groups[0]?.each as StateMachineScenario), // there are two groups
  createRun: (world) => new SplitRun(world, SPLITTING_STATE_MACHINE),
  check: checkRun,
  explainFailure: () => [],
}

const SPLITTING_STATE_MACHINE: SplittingMode<StateMachineScenario> = {
  replication: replicationOf,
  workloadOf,
  createRun: (world, random, machines) => new DividingRun(world, random, machines),
  checkpointRequest: encodeCheckpointRequest(),
}

function generateGroup(common: Scenario, random: Random): GroupTraits<StateMachineScenario> {
  const faultModel = random.chance(0.35) ? "crash" : "byzantine"
  const faults = faultModel === "crash" && random.chance(0.15) ? 2 : 1
  const hasBuilds = random.chance(0.6)
  const hasRollout = hasBuilds && random.chance(0.4)
  const liars = (random.chance(0.7) ? generateLiars(random, "survive", faultModel, faults, 3) : []).map(
    (liar) => (hasRollout ? withTrueAttestations(liar) : liar),
  )
  // The machines are restarted as a whole. In every other world, their new build has one more class.
  const rollout = hasBuilds ? { fromMs: 0, restarts: [], widerBuild: 1 + (common.seed % 2) } : undefined
  return {
    each: { ...common, faults, faultModel, liars, dataShards: 0, rollout },
    liars: liars.map(({ replica }) => replica),
    hasRollout,
  }
}

/** Two commands, a message, two timers, a workflow, and its calls. The ledgers can account for the loss of each. */
const STRUCK_METHODS = ["stamp", "pay", "credit", "credit", "mature", "ring", "transfer", "adjust"]

/** Every partition meets the same incidents, so their quarantines add up. */
function withStuckCalls(
  traits: GroupTraits<StateMachineScenario>,
  random: Random,
): GroupTraits<StateMachineScenario> {
  const incidents = Array.from({ length: random.integer(1, 4) }, () => ({
    member: random.pick(STRUCK_METHODS),
    kind: random.pick(["endless", "endless", "slow", "slow-on-some"] as const),
    atMs: random.integer(0, traits.each.durationMs / 2),
  }))
  return { ...traits, each: { ...traits.each, stuck: stuckPlanOf(incidents, random) } }
}

/** One partition's liars and builds, and the agreement of its replicas. */
class DividingRun extends StateMachineRun implements SplitPartitionRun {
  readonly #machines: ReadonlyArray<SimulatedMachine>
  readonly #partition: number

  constructor(
    world: World<StateMachineScenario> & PartitionWorld,
    random: Random,
    machines: ReadonlyArray<SimulatedMachine>,
  ) {
    super(world, random)
    this.#machines = machines
    this.#partition = world.scenario.place.partition
  }

  override restartProcess(index: number, downMs: number): void {
    this.#machines[index]?.endStuckProcess(downMs)
  }

  override hooksFor(name: ReplicaId, index: number): SimulatedReplicaHooks {
    const hooks = super.hooksFor(name, index)
    return {
      ...hooks,
      onStart: (header) => {
        this.rollout?.deploy(index, this.#machines[index]?.build ?? 0)
        return { ...hooks.onStart(header), witness: this.#createWitness() }
      },
      onOutput: (output) => {
        hooks.onOutput?.(output)
        if (output._tag === "ShareQuarantine")
          this.#machines[index]?.shareQuarantine(this.#partition, output.methods)
      },
    }
  }

  override classCopyOf(): undefined {
    return undefined
  }

  plainResultOf(result: unknown): unknown {
    return this.rollout !== undefined && Array.isArray(result) ? result[2] : result
  }

  unfinishedWork(): ReadonlyArray<string> {
    return this.correctReplicas.flatMap(({ protocol }) => {
      const { split, messaging } = protocol?.status ?? {}
      const runs = split?.().isCommitted === true ? [...(messaging?.().outbox.runs.unordered() ?? [])] : []
      return runs.filter(isRunOpen).map(({ token, state }) => `run ${token} is ${state}`)
    })
  }

  /** A client would take a second answer, such as `Moved`, for proof that the batch has not executed. */
  #createWitness(): ExecutionWitness {
    const positions = new Map<string, number>()
    return {
      entryArrives: () => undefined,
      answered: ({ session, number, seq }) => {
        const batch = `${session}/${number}`
        invariant((positions.get(batch) ?? seq) === seq, "a repeated batch gets its first answer")
        positions.set(batch, seq)
      },
    }
  }
}

/** A message that only meets a quarantine must wait. */
function isSkipped({ code, detail }: DeadLetter): boolean {
  return code === "Stuck" && detail.includes(SKIPPED_DETAIL)
}

function checkRun(run: SplitRun): CheckReport {
  const [report, findings] = [
    checkSplitRun(run, isSkipped, "a message that the log skips is a dead letter"),
    new Findings(),
  ]
  for (const { name, world } of run.deployment.live)
    if (world.modeRun instanceof DividingRun)
      findings.report(
        "correct replicas have the same state at every log position",
        findDisagreements(world.modeRun).map((detail) => `${name}: ${detail}`),
      )
  return { ...report, failures: [...report.failures, ...findings.failures] }
}
