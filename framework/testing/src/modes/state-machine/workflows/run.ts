import { RUN_STATUS_METHOD } from "@lockstep/actor"
import { formatAddress, isRunOpen, type Run } from "@lockstep/replication"
import { checkConvergence } from "../../../checkers/convergence.ts"
import { Random } from "../../../scheduler/random.ts"
import { Simulation } from "../../../simulator/simulation.ts"
import type { PhasedWorld, World } from "../../../simulator/world.ts"
import { finalStatesOf } from "../checks.ts"
import { ChannelMonitor } from "../linked/channel-monitor.ts"
import { ChannelNetwork } from "../linked/channel-network.ts"
import { ChannelOperator } from "../linked/operator.ts"
import { type LinkedScenario, type PartitionScenario, partitionScenariosOf } from "../linked/scenario.ts"
import { Settlement } from "../linked/settlement.ts"
import { ACCOUNTS, isHostedAt } from "../linked/workload.ts"
import { replicationOf } from "../mode.ts"
import { WorkflowPartition } from "./partition.ts"
import { type Books, effectCalls } from "./sagas.ts"
import { sagasAt } from "./workload.ts"

const RESCUE_MEAN_MS = 800

/** A world of sagas. This object is also the bank's partition, and it creates those of the shop. */
export class WorkflowRun extends WorkflowPartition {
  readonly scenario: LinkedScenario
  readonly neighbours: ReadonlyArray<PhasedWorld>
  readonly partitions: ReadonlyArray<WorkflowPartition>
  /** The voted records of all actors. Undefined if the groups have not come to rest. */
  books: ReadonlyArray<Books> | undefined
  readonly #operator: ChannelOperator
  readonly #settlement: Settlement
  readonly #operatorRandom = new Random(`rescues ${this.world.scenario.seed}`)
  readonly #effectCallsBefore = effectCalls.count

  constructor(world: World<LinkedScenario>, random: Random) {
    const surroundings = { channels: new ChannelNetwork(world), monitor: new ChannelMonitor() }
    super(world, random, surroundings)
    const mode = {
      replication: replicationOf,
      createRun: (own: World<PartitionScenario>, ownRandom: Random) =>
        new WorkflowPartition(own, ownRandom, surroundings),
    }
    const neighbours = partitionScenariosOf(world.scenario)
      .slice(1)
      .map((own) => new Simulation<WorkflowPartition>(own, sagasAt(own.place), mode, world.schedule))
    this.scenario = world.scenario
    this.neighbours = neighbours
    this.partitions = [this, ...neighbours.map(({ modeRun }) => modeRun)]
    this.#operator = new ChannelOperator(world.scenario, surroundings)
    this.#settlement = new Settlement(this, this.partitions)
  }

  /** The number of times that an effect's function was called, but not for a `RunEffect`. */
  get strayEffectCalls(): number {
    return effectCalls.count - this.#effectCallsBefore
  }

  override schedule(): void {
    super.schedule()
    this.#operator.start()
    this.#rescueLater()
  }

  /** Runs the phases after the faults. It ends at the first one that does not finish. */
  settle(): void {
    const settlement = this.#settlement
    this.surroundings.channels.heal()
    this.#operator.resumeAll()
    this.#operator.liftBacklogLimits()
    if (!this.#awaitRollouts()) return
    // a delayed call may start a run at any time, so the books count only if nothing has begun since
    for (let count = -1; count !== this.#runCount;) {
      if (!this.#awaitRuns()) return
      count = this.#runCount
      const books = settlement.callAll(ACCOUNTS.map((account) => [account, "books"]))
      if (books === undefined || !this.#awaitConvergence()) return
      if (count === this.#runCount) this.books = books as ReadonlyArray<Books> // the query's results
    }
  }

  /** The action need not fit the states of its runs. Leases stay open, because their checks depend on that. */
  #rescueLater(): void {
    const [{ world }, random] = [this, this.#operatorRandom]
    world.schedule.after(random.exponential(RESCUE_MEAN_MS), "the operator acts on runs", () => {
      if (world.healedAtMs > 0) return
      this.#rescueLater()
      const partition = random.pick(this.partitions)
      const runs = partition.runs.filter(({ member }) => member !== "lease" && random.chance(0.3))
      const action = random.pick(["resume", "resume", "restart", "cancel"] as const)
      this.#operator.actOnRuns(
        partition,
        action,
        runs.map(({ token }) => token),
      )
    })
  }

  /** Gives each exhausted effect new attempts. A failed child cannot be repeated, so its parent is cancelled. */
  #rescueAll(seen: WeakSet<Run>): void {
    for (const partition of this.partitions)
      for (const run of partition.runs) {
        if (run.member !== "dispatch" || run.state !== "suspended" || seen.has(run)) continue
        seen.add(run)
        this.#operator.actOnRuns(partition, run.detail.includes("used up") ? "resume" : "cancel", [run.token])
      }
  }

  get #runCount(): number {
    return this.partitions.reduce((sum, one) => sum + (one.view()?.outbox.runs.size ?? 0), 0)
  }

  /** A rollout waits for a checkpoint, so calls keep the log growing. */
  #awaitRollouts(): boolean {
    return this.#settlement.until("a rolling restart ends", () =>
      this.partitions.flatMap(({ rollout, world: { scenario }, address }) => {
        if (rollout === undefined || rollout.done === scenario.rollout?.restarts.length) return []
        const own = ACCOUNTS.filter((account) => isHostedAt(account, scenario.place))
        if (rollout.done === 0)
          this.#settlement.callAll(own.slice(0, 1).map((account) => [account, "approve"]))
        return `${formatAddress(address)} has restarted ${rollout.done} replicas`
      }),
    )
  }

  /** Ends the leases. Reading the status of a suspended run makes it try the current code. */
  #awaitRuns(): boolean {
    const settlement = this.#settlement
    const [released, rescued] = [new Set<string>(), new WeakSet<Run>()]
    return settlement.until("every run ends after the faults", () => {
      this.#rescueAll(rescued)
      const open = this.partitions.flatMap(({ runs, address: { group } }) =>
        runs.filter(isRunOpen).map((run) => ({ run, actor: { group, type: run.type, key: run.key } })),
      )
      const leases = open.filter(({ run }) => run.member === "lease" && !released.has(run.token))
      for (const { run } of leases) released.add(run.token)
      settlement.callAll(
        leases.flatMap(({ run, actor }) => [
          [actor, "close"] as const,
          [actor, RUN_STATUS_METHOD.name, run.token] as const,
        ]),
      )
      const waiting = open.filter(
        (one) => one.run.state !== "suspended" || one.run.member !== "lease" || leases.includes(one),
      )
      return [
        ...waiting.map(({ run }) => `${run.member} ${run.token} is ${run.state}`),
        ...settlement.undeliveredWork(),
      ]
    })
  }

  #awaitConvergence(): boolean {
    for (const { channelLiars, effectLiar } of this.partitions)
      channelLiars.mayAppend = effectLiar.mayAppend = false
    return this.#settlement.until("correct replicas converge", () =>
      this.partitions.flatMap((one) =>
        checkConvergence(finalStatesOf(one), { lastSeq: one.world.log.entries().length }),
      ),
    )
  }
}
