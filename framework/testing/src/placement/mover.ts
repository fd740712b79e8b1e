import { invariant, OPERATOR_SOURCE, type ReplicaId, type Roster } from "@lockstep/core"
import {
  encodeCheckpointRequest,
  type MoveProgress,
  type MoveStep,
  nextMoveStep,
  placementObstacleOf,
  placementRulesOf,
  planPlacement,
  type PoolMember,
} from "@lockstep/replication"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { SimulatedHost } from "./host.ts"
import { type PlacedScenario, zoneShareOf } from "./scenario.ts"

const STEP_MS = 100
/** At this interval, the operator requests a checkpoint, or gives up dead replicas, if a step waits for that. */
const SLOW_STEPS = 20
/** The deadline of a truncation. Other steps have none, because the operator would only repeat the command. */
const TRUNCATION_STEPS_MAX = 100

type MovingHost = Pick<SimulatedHost, "isDead" | "isListed" | "name" | "replica">

interface MoverHooks<Host> {
  answerOf(host: Host): MoveProgress | undefined
  /** Called when the log has a roster that lets the replica delete its files. */
  onDropped(host: Host): void
}

/** The whole state of one run of `lockstep apply`. */
interface Run {
  readonly target: ReadonlyArray<ReplicaId>
  /** The answers that have arrived since the last step. */
  progress: Map<string, MoveProgress>
  earlier: ReadonlyMap<string, MoveProgress>
  steps: number
  /** The end of the log when the operator last read its metadata. */
  lastSeq: number
  requested: number | undefined
  isTruncated: boolean
}

/** Simulates `lockstep apply`: plans the placement, and carries out the steps of the partition's move. */
export class SimulatedMover<Host extends MovingHost> {
  /** The reason that the move has not ended. Undefined if it has. */
  waits: string | undefined
  readonly #world: World<PlacedScenario>
  readonly #hosts: ReadonlyArray<Host>
  readonly #hooks: MoverHooks<Host>
  readonly #random: Random
  /** The partitions that do not run. They move at once. */
  #others: ReadonlyArray<Omit<Roster, "epoch">>
  #pool: ReadonlyArray<PoolMember> = []
  #run: Run | undefined
  #killedForMs = 0

  constructor(world: World<PlacedScenario>, hosts: ReadonlyArray<Host>, hooks: MoverHooks<Host>) {
    this.#world = world
    this.#hosts = hosts
    this.#hooks = hooks
    this.#random = new Random(`mover ${world.scenario.seed}`)
    this.#others = Array.from({ length: world.scenario.pool.partitions - 1 }, () => world.genesis)
  }

  /** Ends the current run, and starts another. With `killedForMs`, that one is killed at some step, and repeated. */
  apply(pool: ReadonlyArray<PoolMember>, killedForMs = 0): void {
    const { mode, scenario, operator } = this.#world
    const rules = placementRulesOf(mode, scenario.pool.voters)
    // The faults of a world assume its share of voters per zone, which may be less than the rules allow.
    const zoneVotersMax = Math.min(rules.zoneVotersMax, zoneShareOf(scenario))
    if (placementObstacleOf(pool, { ...rules, zoneVotersMax }) === undefined) this.#pool = pool
    else this.#world.count("move: too few zones are left")
    const [target = [], ...others] = planPlacement(this.#pool, [operator.copy, ...this.#others], rules)
    this.#others = others.map((voters) => ({ voters, standbys: [] }))
    this.#killedForMs = killedForMs
    this.#run = {
      target,
      progress: new Map(),
      earlier: new Map(),
      steps: 0,
      lastSeq: this.#world.log.lastSeq,
      requested: undefined,
      isTruncated: false,
    }
    this.waits = "the move has just begun"
    this.#ask(this.#run)
  }

  stop(): void {
    this.#run = undefined
  }

  /** Whether the last manifest that could be applied names a dead replica as a voter. */
  get needsDeadHost(): boolean {
    return this.#hosts.some(({ isDead, name }) => isDead && this.#run?.target.includes(name))
  }

  /** The operator then keeps watching, and removes the dead voter without a replacement if it must. */
  get #mayBlockElection(): boolean {
    return this.#world.mode.traits.decides === "primary" && this.needsDeadHost
  }

  #ask(run: Run): void {
    const { network, schedule } = this.#world
    const { progress } = run
    for (const host of this.#hosts) {
      const answer = this.#hooks.answerOf(host)
      if (answer !== undefined)
        network.send(host.name, "log", "progress", "connection", () => progress.set(host.name, answer))
    }
    schedule.after(STEP_MS, "apply", () => {
      if (run !== this.#run) return
      if (this.#killedForMs > 0 && this.#random.chance(0.15)) return this.#kill()
      this.#step(run)
      run.earlier = progress
      run.progress = new Map()
      if (this.waits !== undefined || this.#mayBlockElection) this.#ask(run)
    })
  }

  #kill(): void {
    const { operator, schedule } = this.#world
    const run = this.#run
    this.#world.count(`move: killed${operator.stated === operator.copy ? "" : " before copying the roster"}`)
    schedule.after(this.#killedForMs, "apply is repeated", () => {
      if (run === this.#run) this.apply(this.#pool)
    })
  }

  #step(run: Run): void {
    const { mode, operator, log } = this.#world
    if (log.isUnavailable) return
    if (operator.canReadLaterRoster) return operator.publishCopy()
    const isSlow = ++run.steps % SLOW_STEPS === 0
    const isOverdue = !run.isTruncated && run.requested !== undefined && run.steps > TRUNCATION_STEPS_MAX
    const lost = this.#hosts.filter(({ isDead }) => isDead).map(({ name }) => name)
    const isLed = [...run.progress.values()].some(({ term }) => term?.leased)
    const isBlocked = this.#mayBlockElection && !isLed && isSlow
    const step = nextMoveStep(isBlocked ? run.target.filter((name) => !lost.includes(name)) : run.target, {
      ...run,
      mode,
      roster: operator.copy,
      since: operator.copySince ?? run.lastSeq,
      proposed: operator.announced,
      truncatedUpTo: log.state("", false).firstSeq - 1,
      absent: new Set(this.#hosts.filter(({ replica }) => !replica.isUp).map(({ name }) => name)),
      lost,
      delay: isSlow ? "long" : isOverdue ? "overdue" : "short",
    })
    this.waits = "why" in step ? step.why : "the next step has begun"
    if (step._tag === "Reconfigure" && step.roster === operator.announced)
      this.#world.count("move: a proposed roster is appended again")
    else if (step._tag === "Reconfigure" || step._tag === "Done")
      invariant(operator.stated === operator.copy, "the operator acts on the log's roster")
    this.#carryOut(step, run)
  }

  #carryOut(step: MoveStep, run: Run): void {
    const { log, network, operator } = this.#world
    switch (step._tag) {
      case "Reconfigure":
        return this.#reconfigure(step.roster)
      case "Adopt":
        this.#world.count("move: only the replicas know the roster")
        run.lastSeq = log.lastSeq
        return operator.adopt(step.roster)
      case "HandOver":
        for (const { name, replica } of this.#hosts)
          network.send("log", name, "hand-over", "connection", () =>
            replica.request({ _tag: "HandOver", to: step.to }),
          )
        return
      case "Checkpoint": {
        const result = log.append(OPERATOR_SOURCE, OPERATOR_SOURCE, encodeCheckpointRequest())
        if (result?._tag === "Appended") run.requested ??= result.seq
        return
      }
      case "Truncate":
        run.isTruncated = true
        return log.truncate(step.below)
      case "Done":
        this.waits = undefined
        return
      case "Wait":
    }
  }

  #reconfigure(roster: Roster): void {
    const listed = this.#hosts.filter(({ isListed }) => isListed)
    this.#world.operator.announced = roster
    this.#world.operator.append(roster)
    for (const host of listed) if (!host.isListed) this.#hooks.onDropped(host)
  }
}
