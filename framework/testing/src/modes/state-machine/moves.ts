import type { ReplicaId } from "@lockstep/core"
import type { MoveProgress } from "@lockstep/replication"
import type { SimulatedReplicaHooks } from "../../cluster/replica-environment.ts"
import type { SimulatedHost } from "../../placement/host.ts"
import { type PoolHooks, SimulatedPool } from "../../placement/pool.ts"
import { type PlacedScenario, POOL_FAULTS, withPool, zoneShareOf } from "../../placement/scenario.ts"
import { type Fault, LOG_AND_CLIENT_FAULTS } from "../../scenario/faults.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { Random } from "../../scheduler/random.ts"
import type { ApplyFault, SimulatedMode } from "../../simulator/mode.ts"
import type { World } from "../../simulator/world.ts"
import { checkStateMachineRun } from "./checks.ts"
import { generateStateMachineScenario } from "./generate.ts"
import { replicationOf, smallerScenariosOf, stateMachineMode } from "./mode.ts"
import { StateMachineRun } from "./run.ts"
import {
  type LyingReplica,
  MEMORY_BIT_FLIP_FAULT,
  type RollingRestart,
  type StateMachineScenario,
} from "./scenario.ts"

type MovesScenario = StateMachineScenario & PlacedScenario

/** State machine worlds whose partition moves through a pool, while replicas fail, lie and change their build. */
export const movesMode: SimulatedMode<MovesScenario, MovesRun> = {
  ...stateMachineMode,
  kind: "moves",
  generate: generateMovesScenario,
  // A move cannot end if only a part of the pool gets the new build.
  shrinkCandidates: (scenario) =>
    Array.from(smallerScenariosOf({ ...scenario, rollout: undefined }), ({ liars }) => ({
      ...scenario,
      liars,
    })),
  createRun: (world, random) => new MovesRun(world, random),
  check: (run) => run.operator.check(checkStateMachineRun(run)),
}

function generateMovesScenario(seed: number, limits: ScenarioConstraints): MovesScenario {
  const random = new Random(`moves ${seed}`)
  const ordinary = generateStateMachineScenario(seed, { ...limits, purpose: "survive", oneBuild: true })
  const { replicas } = replicationOf(ordinary)
  const voters = replicas + (replicas < 5 && ordinary.dataShards === 0 && random.chance(0.15) ? 1 : 0)
  const zones = voters === 5 && random.chance(0.5) ? 3 : voters + random.integer(0, 1)
  const placed = withPool(ordinary, { replicas, voters, zones }, random)
  const rollout =
    placed.dataShards === 0 ? generateRollout(placed, replicas + placed.spares, random) : undefined
  const liars = ordinary.liars.filter(({ heirOf }) => heirOf === undefined)
  const isCrowded = liars.length === placed.faults && rollout !== undefined && rollout.restarts.length > 0
  return {
    ...placed,
    mode: "moves",
    upgrade: undefined,
    rollout,
    events: placed.events.filter(({ kind }) => kind !== MEMORY_BIT_FLIP_FAULT),
    liars: liars
      .map((liar) => (isCrowded ? withTrueAttestations(liar) : liar))
      // The pool then has more than f liars, but no roster has.
      .flatMap((liar) =>
        zones >= voters && random.chance(0.5) ? [liar, { ...liar, replica: liar.replica + zones }] : liar,
      ),
  }
}

/** In half of the worlds, every machine restarts with a new build. The others keep their first one. */
function generateRollout({ durationMs }: MovesScenario, machines: number, random: Random): RollingRestart {
  const order = random.chance(0.5) ? random.shuffle(Array.from({ length: machines }, (_, i) => i)) : []
  return {
    fromMs: random.integer(0, durationMs / 2),
    restarts: order.map((replica) => ({
      replica,
      build: 1,
      how: random.chance(0.7) ? "drained" : "killed",
      isLost: false,
      downMs: random.exponential(200),
      pauseMs: random.exponential(200),
    })),
  }
}

/** A restart is a fault too. Beside f liars, a change of build therefore needs their checkpoints. */
export function withTrueAttestations(liar: LyingReplica): LyingReplica {
  const aboutCheckpoints = new Set(["wrong-state-attested", "wrong-chunk", "forged-checkpoint"])
  return {
    ...liar,
    damageRate: 0,
    lies: ["wrong-value", ...liar.lies.filter((lie) => !aboutCheckpoints.has(lie))],
  }
}

/** The run of a partition whose replicas come and go with its roster. */
export class MovesRun extends StateMachineRun implements PoolHooks {
  declare readonly world: World<MovesScenario>
  /** The replicas that have not recovered from a fault, with the time at which it ends. */
  readonly #impaired = new Map<SimulatedHost, number>()
  /** For each replica, the end of the log and the highest checkpoint on its disk, up to its last step as a voter. */
  readonly #asVoter = new Map<ReplicaId, { readonly lastSeq: number; readonly stored: number }>()
  #pool: SimulatedPool | undefined

  /** Created on first use, when the world has its replicas. */
  get operator(): SimulatedPool {
    return (this.#pool ??= new SimulatedPool(this.world, this))
  }

  override hooksFor(name: ReplicaId, index: number): SimulatedReplicaHooks {
    const hooks = super.hooksFor(name, index)
    return {
      ...hooks,
      step: (protocol, input, now) => {
        const { operator, log, disks } = this.world
        const stored = Math.max(this.#asVoter.get(name)?.stored ?? 0, disks[index]?.lastPosition ?? 0)
        if (operator.stated.voters.includes(name))
          this.#asVoter.set(name, { lastSeq: log.entries().length, stored })
        return hooks.step(protocol, input, now)
      },
    }
  }

  override schedule(): void {
    super.schedule()
    const { liars, rollout } = this.world.scenario
    if (liars.length > 0 && (rollout?.restarts.length ?? 0) > 0)
      this.world.count("move: with a liar and a new build")
  }

  override inject(fault: Fault, happen: ApplyFault): void {
    if (LOG_AND_CLIENT_FAULTS.some((kind) => kind === fault.kind)) return happen(fault)
    const victims = this.operator.victimsOf(fault)
    // A slow disk is no fault, so the partition must mask f others beside it.
    if (fault.kind !== "disk-slow" && !this.#admits(victims, fault.durationMs)) return
    if (POOL_FAULTS.some((kind) => kind === fault.kind)) happen(fault, () => this.operator.strike(fault))
    else for (const { index } of victims) happen({ ...fault, target: index })
  }

  /** `inject` has already counted the replica as impaired until the end of its fault. */
  override allowsFault(): boolean {
    return true
  }

  complete(): void {
    const { schedule } = this.world
    schedule.run(schedule.nowMs + ROLLOUT_MS_MAX, () => this.rollout?.isDone !== false)
    this.operator.complete()
  }

  /** A liar claims that everything is ready, also after it has left the roster. */
  answerOf({ index, progress, isDead }: SimulatedHost): MoveProgress | undefined {
    if (!this.isLiar(index) || isDead) return progress
    const roster = this.world.operator.copy
    return { epoch: roster.epoch, roster, applied: Number.MAX_SAFE_INTEGER, durable: Number.MAX_SAFE_INTEGER }
  }

  /** Judges by the disks, and not by what the replicas say about them. */
  whyNeeded({ name, isListed }: SimulatedHost): string | undefined {
    const { holders } = this.world.mode
    const { lastSeq = -1 } = this.#asVoter.get(name) ?? {}
    const heirs = [...this.#asVoter.values()].filter(({ stored }) => stored > lastSeq)
    if (!isListed && heirs.length < holders)
      return `only ${heirs.length} voters have stored a checkpoint since it voted, instead of ${holders}`
    // The faults that the partition may still suffer must leave a checkpoint that the log continues.
    const faulty = this.#faulty()
    const counted = this.operator.listed.filter((host) => faulty.has(host) || this.#canRestart(host))
    return counted.length >= holders
      ? undefined
      : `only ${counted.length} replicas have a checkpoint that the log continues, instead of ${holders}`
  }

  limitReached(): string | undefined {
    const { mode, operator } = this.world
    const correct = this.correctReplicas.filter(({ replica }) => operator.stated.voters.includes(replica))
    const isShort = mode.storage === "shards" && correct.length < mode.holders
    return isShort ? "a checkpoint needs the shard of a liar" : undefined
  }

  /** Admits a fault unless some roster that respects the zones would have more than f faulty voters. */
  #admits(victims: ReadonlyArray<SimulatedHost>, durationMs: number): boolean {
    const { scenario, schedule } = this.world
    let count = this.rollout?.isDone === false ? 1 : 0
    for (const { length } of Map.groupBy(
      new Set([...this.#faulty(), ...victims]),
      ({ zone }) => zone,
    ).values())
      count += Math.min(length, zoneShareOf(scenario))
    if (count > scenario.faults) return false
    for (const host of victims)
      this.#impaired.set(host, Math.max(this.#impaired.get(host) ?? 0, schedule.nowMs + durationMs))
    return true
  }

  #faulty(): ReadonlySet<SimulatedHost> {
    const { hosts } = this.operator
    for (const [host, untilMs] of this.#impaired) {
      const { progress } = host
      const isFit = progress !== undefined && progress.obstacle === undefined && this.#canRestart(host)
      if (this.world.schedule.nowMs > untilMs && (isFit || !host.isListed)) this.#impaired.delete(host)
    }
    return new Set(hosts.filter((host) => this.isLiar(host.index) || this.#impaired.has(host)))
  }

  #canRestart({ disk }: SimulatedHost): boolean {
    return disk.lastPosition + 1 >= this.world.log.state("", false).firstSeq
  }
}

const ROLLOUT_MS_MAX = 120_000
