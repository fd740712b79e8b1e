import { CORE_ENTRIES, type GroupName, Partition, schemaWithRateLimits } from "@lockstep/core"
import type { ChannelOutput, Link, ReplicationMode } from "@lockstep/replication"
import { DISK_LOSS_FAULTS, type Fault } from "../scenario/faults.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import { SHOP } from "../workloads/payments.ts"
import { definitionsOf, type Workload } from "../workloads/workload.ts"
import type { Findings } from "../world-checks/findings.ts"
import type { DividingHost } from "./host.ts"
import { SimulatedMachine } from "./machine.ts"
import { SplitMonitor } from "./monitor.ts"
import { LIMITED_CALLER, SimulatedPartition, type SplittingMode, witnessesOf } from "./partition.ts"
import type { GroupPlan, SplitScenario } from "./scenario.ts"
import { withTransactingAccounts } from "./transactions.ts"
import { withTabledAccounts } from "./workload.ts"

const SUPERVISOR_POLL_MS = 50
const ROLLBACK_AFTER_MS = 15_000

interface GroupOptions {
  readonly root: World<SplitScenario>
  readonly name: GroupName
  readonly plan: GroupPlan
  /** The highest count that an operator may ask for. */
  readonly partitionsMax: number
  readonly mode: SplittingMode
  readonly findings: Findings
  /** The partitions of both groups. */
  readonly everyPartition: () => ReadonlyArray<SimulatedPartition>
  readonly toChannels: (from: DividingHost, output: ChannelOutput) => void
}

/** A group's metadata, machines and partitions. It keeps the machines' faults within what every roster tolerates. */
export class SimulatedGroup {
  readonly name: GroupName
  readonly plan: GroupPlan
  readonly mode: ReplicationMode
  readonly workload: Workload
  readonly machines: ReadonlyArray<SimulatedMachine>
  /** All that the group may ever have. */
  readonly partitions: ReadonlyArray<SimulatedPartition>
  readonly monitor: SplitMonitor
  isRollingOut = false
  readonly #root: World<SplitScenario>
  readonly #random: Random
  /** Every count that the metadata has had. */
  readonly #published: Array<number>
  /** The machines that have not recovered from a fault, with the time at which it ends. */
  readonly #impaired = new Map<SimulatedMachine, number>()
  /** The end of the last fault. */
  #calmFromMs = 0

  constructor({ root, name, plan, partitionsMax, mode, findings, everyPartition, toChannels }: GroupOptions) {
    this.name = name
    this.plan = plan
    this.mode = mode.replication(plan.each)
    const plain = mode.workloadOf(name)
    const tabled = root.scenario.hasTables === true ? withTabledAccounts(plain) : plain
    const transacts = root.scenario.hasTransactions === true && name === SHOP
    const workload = (this.workload = transacts ? withTransactingAccounts(tabled) : tabled)
    this.#root = root
    this.#random = new Random(`${name} ${root.scenario.seed}`)
    this.#published = [plan.created]
    this.monitor = new SplitMonitor({ group: this, findings, everyPartition })
    const machines = (this.machines = Array.from(
      { length: this.mode.replicas + plan.each.spares },
      (_, index) => this.#createMachine(index),
    ))
    const common = { root, plan, mode, workload, machines, observer: this.monitor, toChannels }
    this.partitions = Array.from(
      { length: partitionsMax },
      (_, index) =>
        new SimulatedPartition({ ...common, address: { group: name, partition: Partition(index) } }),
    )
  }

  /** The number of partitions in the metadata. */
  get published(): number {
    return this.#published.at(-1) ?? 1
  }

  /** The partitions that own actors. */
  get live(): ReadonlyArray<SimulatedPartition> {
    return this.partitions.filter(({ index }) => this.monitor.isLive(index))
  }

  /** The link by which another group knows this one at the start. */
  get link(): Link {
    const [{ created, startsWithTags: tags }, classes] = [this.plan, [...definitionsOf(this.workload).keys()]]
    return {
      group: this.name,
      partitions: created,
      ...(tags && { tags }),
      quorum: witnessesOf(this.mode),
      classes,
    }
  }

  /** Reads the count from a server that may lag. */
  readPublished(): number {
    const { healedAtMs, scenario } = this.#root
    const isStale = healedAtMs === 0 && this.#random.chance(scenario.staleRosterRate ?? 0)
    return isStale ? this.#random.pick(this.#published) : this.published
  }

  /** The write compares nothing, so a late one lowers the count. */
  publish(partitions: number): void {
    if (partitions < this.published) this.#root.count("split: the published count goes back")
    this.#published.push(partitions)
  }

  plainResultOf(result: unknown): unknown {
    const { modeRun } = this.partitions[0]?.world ?? {}
    return modeRun?.plainResultOf === undefined ? result : modeRun.plainResultOf(result)
  }

  start(): void {
    const limits = [{ caller: LIMITED_CALLER, perSecond: 4, burst: 4 }]
    const schema = schemaWithRateLimits(
      { number: 0, versions: new Map() },
      { partitions: this.plan.created, limits },
    )
    for (const partition of this.plan.isRateLimited ? this.live : [])
      partition.append(CORE_ENTRIES.encode("Upgrade", schema))
    for (const machine of this.machines) machine.start()
  }

  /** Any number of outages may overlap, because they destroy nothing. During a rollout, each counts as a fault. */
  strike(fault: Fault): void {
    const machine = this.machines[fault.target % this.machines.length] as SimulatedMachine // the index is in bounds
    if (DISK_LOSS_FAULTS.has(fault.kind) || this.isRollingOut) {
      const others = this.faulty.filter((other) => other !== machine).length + (this.isRollingOut ? 1 : 0)
      if (others >= this.plan.each.faults) return
    }
    const untilMs = this.#root.schedule.nowMs + fault.durationMs
    if (DISK_LOSS_FAULTS.has(fault.kind))
      this.#impaired.set(machine, Math.max(this.#impaired.get(machine) ?? 0, untilMs))
    this.#calmFromMs = Math.max(this.#calmFromMs, untilMs)
    machine.strike(fault)
  }

  /** The liars, and the machines that still lack something that their disks have lost. */
  get faulty(): ReadonlyArray<SimulatedMachine> {
    for (const [machine, untilMs] of this.#impaired)
      if (this.#root.schedule.nowMs > untilMs && this.#hasRecovered(machine)) this.#impaired.delete(machine)
    return this.machines.filter((machine) => machine.isLiar || this.#impaired.has(machine))
  }

  /** Replaces some voters of one published partition. */
  move(killedForMs: number): void {
    const { world, mover } = this.#random.pick(this.partitions.slice(0, this.readPublished()))
    if (mover.waits !== undefined) return
    const names = this.#random.shuffle(world.replicas.map(({ replica }) => replica))
    const kept = this.#random.chance(0.5)
      ? names
      : names.toSorted(
          (a, b) =>
            Number(world.operator.copy.voters.includes(a)) - Number(world.operator.copy.voters.includes(b)),
        )
    this.#root.count("split: a move")
    mover.apply(
      kept.slice(0, this.mode.replicas).map((name) => ({ name, host: name, zone: name })),
      killedForMs,
    )
  }

  /** Restarts the machines with the next build. Each waits until the others are ready, and have no fault. */
  rollOut(remaining = this.#random.shuffle(this.machines)): void {
    const [{ schedule }, [next, ...rest]] = [this.#root, remaining]
    this.isRollingOut = true
    const isCalm =
      schedule.nowMs > this.#calmFromMs &&
      this.faulty.filter(({ isLiar }) => !isLiar).length < this.plan.each.faults
    if (!isCalm || !this.machines.every(({ isReady }) => isReady))
      return schedule.after(SUPERVISOR_POLL_MS, "a supervisor looks", () => this.rollOut(remaining))
    this.isRollingOut = next !== undefined
    next?.deploy(1, () => {
      schedule.after(this.#random.exponential(200), "the next machine", () => this.rollOut(rest))
      if (this.#root.scenario.skipsDay)
        schedule.after(ROLLBACK_AFTER_MS, "an operator looks", () => this.#rollBackIfAsked(next, rest))
    })
  }

  /** After a voter has been stopped for ten minutes, a kill leaves results that only the old build can certify (decision 17). */
  #rollBackIfAsked(machine: SimulatedMachine, remaining: Array<SimulatedMachine>): void {
    const isLatest = remaining.every(({ build }) => build === 0)
    if (!isLatest || !machine.asksForOldBuild) return
    this.#root.count("split: a rollout needs the old build")
    remaining.unshift(machine) // the waiting supervisor takes it next
    machine.deploy(0)
  }

  #hasRecovered({ index }: SimulatedMachine): boolean {
    return this.live.every(({ hosts }) => {
      const host = hosts[index] as DividingHost // each machine has one
      const progress = host.moveProgress
      return !host.isListed || (progress !== undefined && progress.obstacle === undefined && host.canRestart)
    })
  }

  #createMachine(index: number): SimulatedMachine {
    return new SimulatedMachine({
      index,
      plan: this.plan,
      world: this.#root,
      random: this.#random.fork(`machine ${index}`),
      stepMs: this.#random.pick([1, 10, this.plan.stepMsMax, this.plan.stepMsMax]),
      readPublished: () => this.readPublished(),
      injectEverywhere: (fault) => {
        for (const { world } of this.partitions) world.inject(fault)
      },
      mayLoseDisk: () => this.partitions.every(({ world }) => world.modeRun.mayLoseDisk?.(index) !== false),
    })
  }
}
