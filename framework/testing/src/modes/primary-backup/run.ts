import { defineAll } from "@lockstep/actor"
import type { ReplicaId } from "@lockstep/core"
import { LEAD_MS } from "@lockstep/replication"
import { Agreement } from "../../checkers/agreement.ts"
import type { CallerOptions } from "../../cluster/caller.ts"
import { DRAIN_MS } from "../../cluster/departure.ts"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import { SimulatedExecutor } from "../../cluster/executor.ts"
import { ROBS } from "../../faults/faults.ts"
import type { Happen, ModeRun } from "../../simulator/mode.ts"
import { Random } from "../../simulator/random.ts"
import type { Attendant } from "../../cluster/surroundings.ts"
import { lingeringBuild } from "../../workloads/workload.ts"
import type { World } from "../../simulator/world.ts"
import { stepOf } from "./ambush.ts"
import { Chronicle } from "./chronicle.ts"
import { Custody } from "./custody.ts"
import { Margin } from "./margin.ts"
import {
  clockErrors,
  CUTS,
  PRIMARY_FAULTS,
  type PrimaryBackupScenario,
  type PrimaryFault,
  type Step,
} from "./scenario.ts"
import { Succession } from "./succession.ts"

/** Maximum age of a disk backup that is restored after a power failure. */
const COPY_AGE_MAX_MS = 5000

/**
 * The primary-backup part of a simulation: records every replica's history, and aims faults at the current
 * primary.
 */
export class PrimaryBackupRun implements ModeRun {
  readonly world: World<PrimaryBackupScenario>
  readonly agreement = new Agreement()
  /** The histories and term announcements of all replicas. */
  readonly chronicle = new Chronicle()
  readonly succession: Succession
  /** Undefined if the scenario has disk loss, which destroys the evidence of which replicas held a write. */
  readonly custody: Custody | undefined
  readonly #random: Random
  readonly #margin: Margin
  readonly #executors: Array<SimulatedExecutor> = []
  /** Faults that are waiting for a failover step to trigger them. */
  readonly #ambushes: Array<{ readonly fault: PrimaryFault; readonly happen: Happen }> = []
  /**
   * Commands that each replica acknowledged while degraded, in earlier incarnations (`before`) and in the
   * current one (`now`).
   */
  readonly #degraded: Array<{ before: number; now: number }> = []
  /** The replica whose disk was backed up last, and the time of that backup. */
  #copied: { readonly index: number; readonly atMs: number } | undefined

  constructor(world: World<PrimaryBackupScenario>, random: Random) {
    this.world = world
    this.#random = random
    const { scenario, log, genesis } = world
    const { setting, events } = scenario
    this.succession = new Succession({ log, setting, genesis, rosters: () => world.operator.said })
    const isRobbed = events.some(({ kind }) => ROBS.has(kind))
    const diskOf = (name: string): SimulatedDisk | undefined =>
      world.disks[world.replicas.findIndex(({ replica }) => replica === name)]
    this.custody = isRobbed ? undefined : new Custody(setting, diskOf)
    this.#margin = new Margin({
      scenario,
      succession: this.succession,
      replicas: () => world.replicas,
      incarnationOf: (index) => this.#executors[index]?.incarnation,
    })
  }

  get logSkewMs(): number {
    return 2 * clockErrors(this.world.scenario.setting).logMs
  }

  /** Number of commands acknowledged with fewer copies than the class requires. */
  get degradedCommands(): number {
    return this.#degraded.reduce((sum, { before, now }) => sum + before + now, 0)
  }

  drawClockRate(random: Random): number {
    return 1 + (2 * random.real() - 1) * clockErrors(this.world.scenario.setting).rate
  }

  habits(client: number, caller: number): Pick<CallerOptions, "onlyReads" | "reads"> {
    const { setting, clients } = this.world.scenario
    const maxStalenessMs = caller % 2 === 1 ? setting.maxStalenessMs : 0
    return {
      onlyReads: client > 0 && setting.hasReader && client === clients - 1,
      reads: maxStalenessMs > 0 ? { maxStalenessMs } : "linearizable",
    }
  }

  attend(replica: ReplicaId, index: number): Attendant {
    const { world, chronicle, succession, custody, agreement } = this
    const { scenario, schedule, workload, disks } = world
    const { lingering } = scenario.setting
    const classes = defineAll([workload.actorClass])
    const definitions = lingering > 0 ? lingeringBuild(classes) : classes
    // the value is unused, but removing this call would change the run of every seed
    this.#random.bits()
    const executor = (this.#executors[index] = new SimulatedExecutor({
      schedule,
      replica,
      random: new Random(`once ${scenario.seed}/${index}`),
      timeRate: scenario.timeRate ?? 1,
      lingering,
    }))
    const degraded = (this.#degraded[index] = { before: 0, now: 0 })
    return {
      begin: (header) => {
        degraded.before += degraded.now
        degraded.now = 0
        const journal = disks[index]?.journal.records() ?? []
        executor.begin(definitions)
        chronicle.begins(replica, { header, journal })
        return { definitions, incarnation: executor.incarnation, journal }
      },
      step: (protocol, input, now) => {
        const outputs = protocol.step(input, now)
        const { term } = protocol.status
        if (term === undefined) return outputs
        degraded.now = term.degradedCommands
        custody?.watch(replica, term)
        if (term.isPrimary) chronicle.acknowledges(term.term, term.committed)
        return outputs
      },
      says: (output) => {
        const step = stepOf(output)
        if (step !== undefined) this.#took(step, index)
        if (output._tag === "Attest") succession.said(output.bytes)
        else chronicle.hears(replica, output)
      },
      reads: (status) => {
        if (scenario.purpose !== "broken-log" && status.waits === undefined) agreement.log(status)
      },
      execute: (execution, done) => executor.run(execution, done),
    }
  }

  strike(fault: PrimaryFault, happen: Happen): void {
    if (fault.ambush === undefined) this.#strike(fault, happen)
    else this.#ambushes.push({ fault, happen })
  }

  admits(kind: string, replica: number): boolean {
    return this.#margin.allows(kind, replica)
  }

  mayLeave(replica: number): boolean {
    return this.#margin.isSpare(replica)
  }

  heal(): void {
    this.#ambushes.length = 0
    for (const disk of this.world.disks) {
      disk.isFull = false
      disk.slowMs = 0
    }
  }

  /** Schedules the first fault that is waiting for `step`, aimed at the replica that took the step. */
  #took(step: Step, target: number): void {
    const { schedule, scenario } = this.world
    const waiting = this.#ambushes.findIndex(({ fault }) => fault.ambush?.upon === step)
    const [ambush] = waiting < 0 ? [] : this.#ambushes.splice(waiting, 1)
    if (ambush === undefined) return
    const { fault, happen } = ambush
    schedule.after(fault.ambush?.laterMs ?? 0, `${fault.kind} ${target}, after its ${step}`, () => {
      if (schedule.nowMs < scenario.durationMs) this.#strike({ ...fault, target }, happen)
    })
  }

  #strike(fault: PrimaryFault, happen: Happen): void {
    if (fault.kind === "power-failure") return this.#cutPower(fault, happen)
    if (fault.kind === "hand-over") return happen(fault, () => this.#handOver(fault.target))
    if (!PRIMARY_FAULTS.some((kind) => kind === fault.kind)) return happen(fault)
    const { schedule } = this.world
    const margin = this.#margin
    const target = (fault.ofPrimary === true ? margin.primary : undefined) ?? fault.target
    if (!margin.allows(fault.kind, target)) return schedule.note(`${fault.kind} ${target} would be too much`)
    margin.begin(fault.kind, target)
    happen({ ...fault, target })
    const leavingMs = fault.kind === "stop" ? DRAIN_MS + LEAD_MS : 0
    schedule.after(leavingMs + fault.durationMs, `${target} may recover`, () => {
      margin.end(target)
      if (CUTS.has(fault.kind)) this.#copy(target)
    })
  }

  /** Simulates an operator's hand-over request. */
  #handOver(to: number): void {
    const { replicas } = this.world
    const next = replicas[to]
    if (next !== undefined)
      replicas[this.#margin.primary ?? 0]?.request({ _tag: "HandOver", to: next.replica })
  }

  #cutPower(fault: PrimaryFault, happen: Happen): void {
    const { replicas, disks, schedule } = this.world
    const margin = this.#margin
    if (!margin.allowsPowerFailure) return schedule.note("a power failure would be too much")
    happen(fault, (end) => {
      const robbery = this.#robberyOf(fault)
      for (const each of replicas) each.crash()
      if (robbery !== undefined) happen({ ...fault, ...robbery }, () => rob(disks[robbery.target], robbery))
      for (const index of replicas.keys())
        margin.begin(robbery?.target === index ? robbery.kind : fault.kind, index)
      end(() => {
        for (const each of replicas) each.start()
        for (const index of replicas.keys()) margin.end(index)
      })
    })
  }

  /**
   * Backs up the disk of a replica that was isolated. The disk may hold records that the other replicas will
   * never have.
   */
  #copy(index: number): void {
    this.world.disks[index]?.backUp()
    this.#copied = { index, atMs: this.world.schedule.nowMs }
  }

  /**
   * Chooses the disk damage that accompanies half of all power failures. If there is a recent backup, the
   * disk is rolled back to it.
   */
  #robberyOf({ amount, target }: PrimaryFault): Robbery | undefined {
    if (amount < 0.5) return undefined
    const { index, atMs } = this.#copied ?? { index: target, atMs: Number.NEGATIVE_INFINITY }
    const isFresh = this.world.schedule.nowMs - atMs < COPY_AGE_MAX_MS
    const robbery = isFresh
      ? ({ kind: "disk-rolled-back", target: index } as const)
      : ({ kind: amount < 0.75 ? "disk-lost" : "disk-rotten", target } as const)
    return this.#margin.allows(robbery.kind, robbery.target) ? robbery : undefined
  }
}

interface Robbery {
  readonly kind: "disk-lost" | "disk-rolled-back" | "disk-rotten"
  readonly target: number
}

function rob(disk: SimulatedDisk | undefined, { kind }: Robbery): void {
  switch (kind) {
    case "disk-lost":
      return disk?.wipe()
    case "disk-rolled-back":
      return disk?.rollBack()
    case "disk-rotten":
      return disk?.rot()
  }
}
