import { OutcomeUnknown, type ReplicaId } from "@lockstep/core"
import {
  decodeOperationRecord,
  type DiskState,
  type ReplicaOutput,
  type ReplicaStatus,
} from "@lockstep/replication"
import type { CallerOptions, CallRecord } from "../../cluster/caller.ts"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import { SimulatedExecutor } from "../../cluster/executor.ts"
import { type Fault, ROBS } from "../../faults/faults.ts"
import { Invariants } from "../../checkers/invariants.ts"
import type { Happen, ModeRun } from "../../simulator/mode.ts"
import { Random } from "../../simulator/random.ts"
import type { Attendant } from "../../cluster/surroundings.ts"
import { lingeringBuild } from "../../workloads/workload.ts"
import type { World } from "../../simulator/world.ts"
import { Archive } from "./archive.ts"
import { Availability } from "./availability.ts"
import { Operator } from "./operator.ts"
import type { MultiMasterScenario } from "../../crdt/scenario.ts"
import { Sites } from "../../crdt/sites.ts"

/** Possible maximum offsets of a clock fault: 15 seconds or one day. */
const CLOCK_ERRORS_MS = [15_000, 86_400_000]
/** Interval at which outages are sampled. */
const SAMPLE_MS = 250
/** Faults that make a replica reply late or never. */
const SLOWED: ReadonlySet<string> = new Set(["slow", "disk-slow", "disk-full", "stop"])

/**
 * The multi-master part of one simulated run. Every replica accepts writes independently, so the run observes
 * all journals to know which writes exist and where they are stored.
 */
export class MultiMasterRun implements ModeRun {
  readonly world: World<MultiMasterScenario>
  readonly archive: Archive
  /** Zero, because this mode does not use the log's clock. */
  readonly logSkewMs = 0
  readonly quietMs = 10_000
  readonly availability: Availability
  readonly operator: Operator
  readonly invariants = new Invariants()
  /** Replicas that reported ready after a disk loss while missing a write that another voter held. */
  readonly unrecovered: Array<string> = []
  /** Records whose timestamp is more than `clockErrorMs` ahead of their writer's clock. */
  readonly postdated: Array<string> = []
  /**
   * Replicas that have not become ready voters since their last start, with their disk state at that start.
   */
  readonly #starting = new Map<number, DiskState>()
  readonly #sites: Sites

  constructor(world: World<MultiMasterScenario>) {
    this.world = world
    this.#sites = new Sites(world, CLOCK_ERRORS_MS)
    this.archive = new Archive(world.scenario.setting.replicas + world.scenario.spares, world.schedule)
    this.availability = new Availability(world)
    this.operator = new Operator(world, this.archive)
  }

  drawClockRate(random: Random): number {
    return this.#sites.drawClockRate(random)
  }

  habits(): Pick<CallerOptions, "reads" | "isHopeless"> {
    return { reads: "eventual", isHopeless: (record) => this.isStranded(record) }
  }

  /**
   * Returns whether the call's outcome must stay unknown: it was sent to a site that is now retired, and only
   * that site could rule out its execution.
   */
  isStranded({ errors, output }: CallRecord): boolean {
    const error = errors.at(-1)
    if (output !== undefined || !(error instanceof OutcomeUnknown)) return false
    return error.missing.some((replica) => !this.operator.copy.voters.includes(replica))
  }

  attend(replica: ReplicaId, index: number): Attendant {
    const { archive } = this
    const { scenario, schedule, workload, disks, mode } = this.world
    const { lingering, conflicts, bufferedRecordsMax, acceptsDataLoss } = scenario.setting
    const classes = this.invariants.watching(workload)
    const definitions = lingering > 0 ? lingeringBuild(classes) : classes
    const executor = new SimulatedExecutor({
      schedule,
      replica,
      random: new Random(`once ${scenario.seed}/${index}`),
      timeRate: scenario.timeRate ?? 1,
      lingering,
      onLinger: (delayMs) => this.availability.impaired(replica, delayMs),
      state: mode.state,
    })
    const disk = (): SimulatedDisk => disks[index] as SimulatedDisk // created before the replica starts
    return {
      begin: (header) => {
        const journal = disk().journal.records()
        executor.begin(definitions)
        archive.begins(index, header, journal)
        if (disk().state === "lost") archive.recovers(index, this.#voters)
        if (disk().state === "lost" && acceptsDataLoss) archive.misleads(index)
        this.#starting.set(index, disk().state)
        if (schedule.nowMs > 0) this.availability.impaired(replica, 0)
        const [{ incarnation }, roster] = [executor, this.operator.copy]
        return { definitions, incarnation, journal, roster, bufferedRecordsMax, acceptsDataLoss }
      },
      step: (protocol, input, { monotonicMs }) => {
        const wallMs = this.#sites.wallMs(index)
        archive.hears(index, input)
        const outputs = protocol.step(input, { monotonicMs, wallMs })
        if (input._tag === "Executed") this.#checkStamps(outputs, wallMs + conflicts.clockErrorMs)
        if (input._tag === "Tick" && this.#starting.has(index)) this.#checkStart(index, protocol.status)
        return outputs
      },
      says: (output) => archive.says(index, output),
      execute: (execution, done) => executor.run(execution, done),
    }
  }

  get #voters(): ReadonlyArray<number> {
    return this.operator.voters.map((voter) => this.world.replicas.indexOf(voter))
  }

  #checkStamps(outputs: ReadonlyArray<ReplicaOutput>, limitMs: number): void {
    for (const bytes of outputs.flatMap((output) => (output._tag === "Journal" ? output.records : []))) {
      const { ms, writer } = decodeOperationRecord(bytes).stamp
      if (ms > limitMs)
        this.postdated.push(
          `${writer} issued a timestamp ${Math.ceil(ms - limitMs)} ms beyond the allowed clock error`,
        )
    }
  }

  #checkStart(index: number, { caughtUp, role }: ReplicaStatus): void {
    if (!caughtUp || role !== "voter") return
    if (this.#starting.get(index) === "lost" && !this.archive.hasRecovered(index, this.#voters))
      this.unrecovered.push(
        `r${index} reported ready at ${Math.round(this.world.schedule.nowMs)} ms while missing writes that its peers held`,
      )
    this.#starting.delete(index)
  }

  asks(replica: ReplicaId, bytes: Uint8Array): void {
    this.availability.asked(replica, bytes)
  }

  schedule(): void {
    const { disks, genesis, schedule } = this.world
    // a new site is started as lost
    for (const disk of disks.slice(genesis.voters.length)) disk.state = "lost"
    const sample = (): void => {
      this.#sample()
      if (!this.world.isOver) schedule.after(SAMPLE_MS, "outages are noted", sample)
    }
    sample()
  }

  #sample(): void {
    this.availability.sampleLinks(SAMPLE_MS)
    for (const [index, { replica, isUp }] of this.world.replicas.entries())
      if (!isUp || this.#starting.has(index) || !this.operator.copy.voters.includes(replica))
        this.availability.impaired(replica, SAMPLE_MS)
  }

  strike(fault: Fault, happen: Happen): void {
    this.#sites.strike(fault, happen)
    this.#sample()
    const target = this.world.replicas[fault.target]
    if (target !== undefined && SLOWED.has(fault.kind))
      this.availability.impaired(target.replica, fault.durationMs)
    if (!ROBS.has(fault.kind)) return
    if (fault.kind !== "disk-lost") this.archive.misleads(fault.target)
    if (fault.kind === "disk-rolled-back") this.archive.endangers(fault.target)
    else this.archive.robs(fault.target)
  }

  admits(): boolean {
    return true
  }

  heal(): void {
    this.#sites.heal()
  }
}
