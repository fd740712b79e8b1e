import { usesMessaging } from "@lockstep/actor"
import { type ReplicaId } from "@lockstep/core"
import { type Incarnation, SHUTDOWN_HANDOVER_WAIT_MS_MAX } from "@lockstep/replication"
import { AgreementChecker } from "../../checkers/agreement.ts"
import type { SimulatedCallerOptions } from "../../cluster/caller.ts"
import { DRAIN_TIMEOUT_MS } from "../../cluster/graceful-stop.ts"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import { SimulatedExecutor } from "../../cluster/executor.ts"
import { DISK_LOSS_FAULTS, SICKNESS_FAULTS } from "../../scenario/faults.ts"
import { hasUnmountedDisks } from "../../scenario/unmounted-disks.ts"
import type { ApplyFault, ModeSpecificRunHooks } from "../../simulator/mode.ts"
import { Random } from "../../scheduler/random.ts"
import type { SimulatedReplicaHooks } from "../../cluster/replica-environment.ts"
import { definitionsOf, withMethodsMarkedAsynchronous } from "../../workloads/workload.ts"
import type { World } from "../../simulator/world.ts"
import { AvailabilityChecker } from "../../world-checks/availability.ts"
import { PrimaryBackupAvailability } from "./availability.ts"
import { failoverStepOf } from "./failover-faults.ts"
import { HandlerChecker } from "./handler-checker.ts"
import { HistoryRecorder } from "./history-recorder.ts"
import { DurabilityChecker } from "./durability-checker.ts"
import { FaultBudget } from "./fault-budget.ts"
import {
  clockErrorBounds,
  ISOLATING_FAULTS,
  PRIMARY_BACKUP_REPLICA_FAULTS,
  type PrimaryBackupScenario,
  type PrimaryBackupFault,
  type FailoverStep,
} from "./scenario.ts"
import { TermObserver } from "./term-tracker.ts"
import { scheduleUncleanElections } from "./unclean-elections.ts"
import { WallClocks } from "./wall-clock.ts"

/**
 * Maximum age of a disk snapshot that a simulated power failure may roll the disk back to. Older snapshots
 * are not used.
 */
const COPY_AGE_MAX_MS = 5000

/**
 * The primary-backup part of a simulation: records every replica's history, and aims faults at the current
 * primary.
 */
export class PrimaryBackupRun implements ModeSpecificRunHooks {
  readonly world: World<PrimaryBackupScenario>
  readonly agreement = new AgreementChecker()
  /** The histories and term announcements of all replicas. */
  readonly recorder = new HistoryRecorder()
  readonly handlers = new HandlerChecker()
  /** Descriptions of the leases that have outlasted their terms. */
  readonly lateLeases = new Set<string>()
  readonly succession: TermObserver
  readonly availability: AvailabilityChecker
  /**
   * Checks that each acknowledged write is on enough disks. Undefined if the scenario includes disk loss,
   * because a lost disk no longer shows which writes it held.
   */
  readonly durability: DurabilityChecker | undefined
  readonly #random: Random
  readonly #clocks: WallClocks
  protected readonly faultBudget: FaultBudget
  readonly #executors: Array<SimulatedExecutor> = []
  /** Faults that are waiting for a failover step to trigger them. */
  readonly #triggeredFaults: Array<{ readonly fault: PrimaryBackupFault; readonly happen: ApplyFault }> = []
  /**
   * For each replica, the number of commands that the replica acknowledged while fewer replicas stored them
   * than the class requires. `before` is the count up to the replica's last restart. `now` is the count since
   * that restart.
   */
  readonly #degraded: Array<{ before: number; now: number }> = []
  /**
   * The most recent disk snapshot: the index of the replica that owns the disk, and the time at which the
   * snapshot was taken.
   */
  #copied: { readonly index: number; readonly atMs: number } | undefined

  constructor(world: World<PrimaryBackupScenario>, random: Random) {
    this.world = world
    this.#random = random
    this.#clocks = new WallClocks(world)
    const { scenario, log, genesis } = world
    const { setting, events } = scenario
    this.succession = new TermObserver({ log, setting, genesis, rosters: () => world.operator.proposed })
    const hasDiskLoss = events.some(({ kind }) => DISK_LOSS_FAULTS.has(kind)) || hasUnmountedDisks(scenario)
    const diskOf = (name: string): SimulatedDisk | undefined =>
      world.disks[world.replicas.findIndex(({ replica }) => replica === name)]
    this.durability = hasDiskLoss ? undefined : new DurabilityChecker(setting, diskOf)
    this.faultBudget = new FaultBudget({
      scenario,
      succession: this.succession,
      replicas: () => world.replicas,
      incarnationOf: (index) => this.#executors[index]?.incarnation,
    })
    const isRunning = (member: Incarnation): boolean => this.faultBudget.isCurrentIncarnation(member)
    this.availability = new AvailabilityChecker(
      world,
      new PrimaryBackupAvailability(world, this.succession, isRunning),
    )
  }

  get logSkewMs(): number {
    return 2 * clockErrorBounds(this.world.scenario.setting).logMs
  }

  /** Number of commands acknowledged with fewer copies than the class requires. */
  get degradedCommands(): number {
    return this.#degraded.reduce((sum, { before, now }) => sum + before + now, 0)
  }

  generateClockRate(random: Random): number {
    return 1 + (2 * random.real() - 1) * clockErrorBounds(this.world.scenario.setting).rate
  }

  callerOptions(client: number, caller: number): Pick<SimulatedCallerOptions, "onlyReads" | "reads"> {
    const { setting, clients } = this.world.scenario
    const maxStalenessMs = caller % 2 === 1 ? setting.maxStalenessMs : 0
    return {
      onlyReads: client > 0 && setting.hasReader && client === clients - 1,
      reads: maxStalenessMs > 0 ? { maxStalenessMs } : "linearizable",
    }
  }

  hooksFor(replica: ReplicaId, index: number): SimulatedReplicaHooks {
    const { world, recorder, succession, durability, agreement } = this
    const { scenario, schedule, workload, disks } = world
    const { lingering } = scenario.setting
    const classes = definitionsOf(workload)
    const clock = usesMessaging(classes) ? this.#clocks.of(index) : undefined
    const definitions = lingering > 0 ? withMethodsMarkedAsynchronous(classes) : classes
    // the value is unused, but removing this call would change the run of every seed
    this.#random.bits()
    const executor = (this.#executors[index] = new SimulatedExecutor({
      schedule,
      replica,
      random: new Random(`once ${scenario.seed}/${index}`),
      timeRate: scenario.timeRate ?? 1,
      lingering,
      onSlowExecution: (delayMs) => this.availability.outages.begin("slow command", delayMs),
      clock,
    }))
    const degraded = (this.#degraded[index] = { before: 0, now: 0 })
    return {
      onStart: (header) => {
        degraded.before += degraded.now
        degraded.now = 0
        const journal = disks[index]?.journal.records() ?? []
        executor.startIncarnation(definitions)
        recorder.onReplicaStart(replica, { header, journal })
        return { definitions, incarnation: executor.incarnation, journal, deltaRowBytesMin: 0 }
      },
      step: (protocol, input, now) => {
        const outputs = protocol.step(input, clock && now ? { ...now, wallMs: clock() } : now)
        const { term } = protocol.status
        if (term === undefined) return outputs
        degraded.now = term.degradedCommands
        durability?.check(replica, term)
        if (term.leased && succession.term > term.term)
          this.lateLeases.add(`${replica} holds the lease of term ${term.term} in term ${succession.term}`)
        if (term.isPrimary) recorder.onAcknowledged(term.term, term.committed)
        return outputs
      },
      onOutput: (output) => {
        const step = failoverStepOf(output)
        if (step !== undefined) this.#onFailoverStep(step, index)
        if (output._tag === "Append") succession.said(output.bytes)
        else recorder.onOutput(replica, output)
      },
      onEntriesRead: (status) => {
        if (scenario.purpose !== "broken-log" && status.waits === undefined) agreement.log(status)
      },
      execute: (execution, done) => {
        this.handlers.onExecution(execution)
        executor.run(execution, done)
      },
    }
  }

  schedule(): void {
    const { scenario } = this.world
    this.availability.start()
    if (scenario.setting.replication === "asynchronous" && !hasUnmountedDisks(scenario))
      scheduleUncleanElections(this.world, () => this.survivors())
  }

  /** Returns the replicas that are not gone for good. */
  protected survivors(): ReadonlyArray<ReplicaId> {
    return this.world.replicas.map(({ replica }) => replica)
  }

  inject(fault: PrimaryBackupFault, happen: ApplyFault): void {
    if (fault.ambush === undefined) this.#strike(fault, happen)
    else this.#triggeredFaults.push({ fault, happen })
  }

  allowsFault(kind: string, replica: number): boolean {
    return this.faultBudget.allows(kind, replica)
  }

  mayLeave(replica: number): boolean {
    return this.faultBudget.isSpare(replica)
  }

  heal(): void {
    this.#triggeredFaults.length = 0
    for (const disk of this.world.disks) {
      disk.isFull = false
      disk.slowMs = 0
    }
  }

  /**
   * Called when the replica with index `target` takes a step of a failover, such as asking to become the
   * primary. Some faults wait for a particular step to trigger them. This method takes the first fault that
   * waits for `step`, and schedules that fault to hit `target`.
   */
  #onFailoverStep(step: FailoverStep, target: number): void {
    const { schedule, scenario } = this.world
    const waiting = this.#triggeredFaults.findIndex(({ fault }) => fault.ambush?.upon === step)
    const [ambush] = waiting < 0 ? [] : this.#triggeredFaults.splice(waiting, 1)
    if (ambush === undefined) return
    const { fault, happen } = ambush
    schedule.after(fault.ambush?.laterMs ?? 0, `${fault.kind} ${target}, after its ${step}`, () => {
      if (schedule.nowMs < scenario.durationMs) this.#strike({ ...fault, target }, happen)
    })
  }

  #strike(fault: PrimaryBackupFault, happen: ApplyFault): void {
    if (fault.kind === "power-failure") return this.#cutPower(fault, happen)
    if (fault.kind === "hand-over") return happen(fault, () => this.#handOver(fault.target))
    if (![...PRIMARY_BACKUP_REPLICA_FAULTS, ...SICKNESS_FAULTS].includes(fault.kind)) return happen(fault)
    const { schedule } = this.world
    const budget = this.faultBudget
    const target = (fault.ofPrimary === true ? budget.primary : undefined) ?? fault.target
    if (!budget.allows(fault.kind, target)) return schedule.note(`${fault.kind} ${target} would be too much`)
    budget.begin(fault.kind, target)
    happen({ ...fault, target })
    const leavingMs = fault.kind === "stop" ? DRAIN_TIMEOUT_MS + SHUTDOWN_HANDOVER_WAIT_MS_MAX : 0
    schedule.after(leavingMs + fault.durationMs, `${target} may recover`, () => {
      budget.end(target)
      if (ISOLATING_FAULTS.has(fault.kind)) this.#backUpDisk(target)
    })
  }

  /**
   * Simulates an operator who asks the current primary to hand its role over to the replica with index `to`.
   */
  #handOver(to: number): void {
    const { replicas } = this.world
    const next = replicas[to]
    if (next !== undefined)
      replicas[this.faultBudget.primary ?? 0]?.request({ _tag: "HandOver", to: next.replica })
  }

  #cutPower(fault: PrimaryBackupFault, happen: ApplyFault): void {
    const { replicas, disks, schedule } = this.world
    const budget = this.faultBudget
    if (!budget.allowsPowerFailure) return schedule.note("a power failure would be too much")
    happen(fault, (end) => {
      const damage = this.#diskDamageOf(fault)
      for (const each of replicas) each.crash()
      if (damage !== undefined)
        happen({ ...fault, ...damage }, () => damageDisk(disks[damage.target], damage))
      for (const index of replicas.keys())
        budget.begin(damage?.target === index ? damage.kind : fault.kind, index)
      end(() => {
        for (const each of replicas) each.start()
        for (const index of replicas.keys()) budget.end(index)
      })
    })
  }

  /**
   * Takes a snapshot of a replica's disk just after the replica was cut off from its peers. A later power
   * failure may roll the disk back to this snapshot. The snapshot is a useful test case, because it may hold
   * records that no other replica will ever have.
   */
  #backUpDisk(index: number): void {
    this.world.disks[index]?.backUp()
    this.#copied = { index, atMs: this.world.schedule.nowMs }
  }

  /**
   * Chooses the disk damage that a power failure causes. Returns undefined for no damage, which is the result
   * for about half of all power failures.
   *
   * If the simulator recently took a snapshot of a disk, the damage rolls that disk back to the snapshot.
   * Otherwise the damage erases or corrupts the disk of the replica `target`. Damage that the group could not
   * tolerate is skipped.
   */
  #diskDamageOf({ amount, target }: PrimaryBackupFault): DiskDamage | undefined {
    if (amount < 0.5) return undefined
    const { index, atMs } = this.#copied ?? { index: target, atMs: Number.NEGATIVE_INFINITY }
    const isFresh = this.world.schedule.nowMs - atMs < COPY_AGE_MAX_MS
    const damage = isFresh
      ? ({ kind: "disk-rolled-back", target: index } as const)
      : ({ kind: amount < 0.75 ? "disk-lost" : "disk-rotten", target } as const)
    return this.faultBudget.allows(damage.kind, damage.target) ? damage : undefined
  }
}

interface DiskDamage {
  readonly kind: "disk-lost" | "disk-rolled-back" | "disk-rotten"
  readonly target: number
}

function damageDisk(disk: SimulatedDisk | undefined, { kind }: DiskDamage): void {
  switch (kind) {
    case "disk-lost":
      return disk?.wipe()
    case "disk-rolled-back":
      return disk?.rollBack()
    case "disk-rotten":
      return disk?.corrupt()
  }
}
