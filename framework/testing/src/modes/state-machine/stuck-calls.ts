import { decodeVote, decodeVoteStatement, OPERATOR_SOURCE, invariant, unlessMalformed } from "@lockstep/core"
import {
  encodeLift,
  encodeSkip,
  type Execution,
  formatExecution,
  type ReplicaInput,
  type ReplicaOutput,
  type RunningExecution,
  STATE_MACHINE_ENTRIES,
  type StuckStatus,
  type WatchdogOptions,
} from "@lockstep/replication"
import type { SimulatedDisk } from "../../cluster/disk.ts"
import type { ScenarioConstraints } from "../../scenario/scenario.ts"
import { Random } from "../../scheduler/random.ts"
import type { World } from "../../simulator/world.ts"
import type { StateMachineScenario, StuckIncident, StuckPlan } from "./scenario.ts"

const OPERATOR_POLL_MS = 1000
/** The time of the slowest call that ends, in multiples of the default limit. */
const COST_MAX = 20

/** Gives the replicas of some worlds a watchdog. If asked to, adds calls that exceed its limit. */
export function maybeAddStuckCalls(
  scenario: StateMachineScenario,
  { stuckCalls }: ScenarioConstraints,
): StateMachineScenario {
  const random = new Random(`stuck calls ${scenario.seed}`)
  const quiet: StuckPlan = { incidents: [], lie: "none", operatorAfterMs: 0 }
  if (stuckCalls !== true)
    return scenario.checkpointEveryBatches > 0 && random.chance(0.2)
      ? { ...scenario, stuck: quiet }
      : scenario
  const { durationMs, changes, rollout } = scenario
  const incidents = Array.from({ length: random.integer(1, 4) }, (): StuckIncident => {
    // A change of the roster or of the build should often fall between an entry and its verdict.
    const change = changes.length > 0 && random.chance(0.5) ? random.pick(changes) : undefined
    const nearMs = change
      ? change.atMs - random.exponential(400)
      : rollout && rollout.fromMs + random.integer(-500, 4000)
    return {
      kind: random.pick([
        "endless",
        "slow",
        "slow-on-some",
        "slow-on-some",
        "slower-machines",
        ...(rollout ? (["endless", "slow-in-build", "slow-in-build"] as const) : []),
      ]),
      atMs: Math.max(0, nearMs ?? random.integer(0, durationMs)),
    }
  })
  return {
    ...scenario,
    checkpointEveryBatches: scenario.checkpointEveryBatches || 100,
    stuck: stuckPlanOf(incidents, random),
  }
}

/** Draws the reactions of the liars and the operator. */
export function stuckPlanOf(incidents: ReadonlyArray<StuckIncident>, random: Random): StuckPlan {
  const lie = random.pick(["states", "states", "states", "finished", "none"] as const)
  return { incidents, lie, operatorAfterMs: random.pick([0, 3000, 6000]), isPatient: random.chance(0.6) }
}

/** The time that an execution takes on each replica, in multiples of the default limit. */
interface Cost {
  readonly byReplica: ReadonlyArray<number>
  /** If set, the other builds take no time. */
  readonly build?: number
}

/** The processes that run a partition's replicas. */
export interface WatchedProcesses {
  isLying(replica: number): boolean
  /** Ends a process whose replica has crashed, and starts it again after `downMs`. */
  restartProcess(replica: number, downMs: number): void
}

/** Unwinds a protocol's step, as the end of its process would. */
class ProcessEnded extends Error {}

/**
 * Simulates the watchdogs, the supervisor that restarts their processes, and the operator who decides when the voters
 * cannot. An execution takes no simulated time: it either fits into the replica's limit or ends its process.
 */
export class SimulatedStuckCalls {
  readonly #world: World<StateMachineScenario>
  readonly #plan: StuckPlan
  readonly #random: Random
  readonly #processes: WatchedProcesses
  /** Other executions take no time. */
  readonly #costs = new Map<string, Cost>()
  /** The replicas whose limit the operator has raised, with the multiple. */
  readonly #limits = new Map<number, number>()
  /** The incidents that strike the next new execution. */
  readonly #armed: Array<StuckIncident> = []
  /** The execution that is furthest in the log, of all that any replica has begun. */
  #latest: Execution = { seq: 0, index: 0 }
  /** The furthest entry that each build has begun. */
  readonly #latestOfBuild = new Map<number, number>()
  readonly #stuckSinceMs = new Map<string, number>()
  /** The furthest entry on which each replica has voted. */
  readonly #released = new Map<number, number>()
  /** Each replica's first acknowledged entry since its last sudden end. It can prove what it has released after that. */
  readonly #acknowledged = new Map<number, number>()
  #starts = 0

  constructor(world: World<StateMachineScenario>, plan: StuckPlan, processes: WatchedProcesses) {
    this.#world = world
    this.#plan = plan
    this.#random = new Random(`watchdog ${world.scenario.seed}`)
    this.#processes = processes
  }

  /** Returns the options of a new instance of a replica's protocol. */
  optionsOf(
    replica: number,
    build: number,
  ): { readonly watchdog: WatchdogOptions; readonly incarnation: string } {
    const limit = this.#limits.get(replica) ?? 1
    const disk = this.#diskOf(replica)
    const records = Array.from(disk.stuck, (record) => ({
      ...record,
      isOutdated: record.limit < limit || record.build !== build,
    }))
    const replaced = this.#world.replicas?.[replica]?.protocol
    const { provenFrom, writers } = disk.proof ?? replaced?.status ?? {}
    if (replaced === undefined && provenFrom === undefined) this.#acknowledged.delete(replica)
    disk.proof = undefined
    const begin = (running: RunningExecution): void => this.#begin(running, { replica, limit, build })
    return {
      watchdog: {
        records,
        skipped: disk.skipped,
        hasAbstained: disk.hasAbstained,
        provenFrom,
        writers,
        watch: { begin, end: () => undefined },
      },
      incarnation: `${++this.#starts}`,
    }
  }

  /** Runs one step of a replica's protocol, and restarts the replica if its watchdog ends the process. */
  step(
    index: number,
    input: ReplicaInput,
    step: () => ReadonlyArray<ReplicaOutput>,
  ): ReadonlyArray<ReplicaOutput> {
    if (input._tag === "Appended" && !this.#acknowledged.has(index)) this.#acknowledged.set(index, input.seq)
    try {
      return step().filter((output) => this.#observe(index, output))
    } catch (cause) {
      if (!(cause instanceof ProcessEnded)) throw cause
      this.#world.count("stuck: process ended")
      this.#restart(index)
      return []
    }
  }

  schedule(): void {
    const { schedule } = this.#world
    for (const incident of this.#plan.incidents)
      schedule.after(incident.atMs, `a call is ${incident.kind}`, () => {
        if (incident.kind === "slower-machines") this.#slowDownMachines()
        else this.#armed.push(incident)
      })
    if (this.#plan.incidents.length > 0) this.#poll()
  }

  heal(): void {
    this.#armed.length = 0
  }

  #begin(
    running: RunningExecution,
    { replica, limit, build }: Readonly<Record<"replica" | "limit" | "build", number>>,
  ): void {
    const { seq, index, type, key, member, round, provenFrom, writers } = running
    if ((seq - this.#latest.seq || index - this.#latest.index) > 0) {
      this.#latest = { seq, index }
      const incident = this.#take((one) => one.kind !== "slow-in-build" && (one.member ?? member) === member)
      if (incident !== undefined) this.#strike(incident.kind)
    }
    if (seq > (this.#latestOfBuild.get(build) ?? 0)) {
      this.#latestOfBuild.set(build, seq)
      this.#strikeBuild(running, build)
    }
    const known = this.#costs.get(formatExecution(running))
    const cost = (known?.build ?? build) === build ? (known?.byReplica[replica] ?? 0) : 0
    invariant(
      Number.isFinite(round) || Number.isFinite(cost),
      "the watchdog ends every execution that never ends",
    )
    if (cost <= limit * 2 ** round) return
    const record = {
      seq,
      index,
      type,
      key,
      member,
      round,
      provenFrom,
      writers,
      cause: "time",
      stack: "",
    } as const
    const disk = this.#diskOf(replica)
    disk.stuck = [{ ...record, limit, build }, ...disk.stuck.filter((one) => one.seq !== seq)]
    disk.proof = { provenFrom: provenFrom && Math.max(provenFrom, seq), writers }
    throw new ProcessEnded()
  }

  #take(fits: (incident: StuckIncident) => boolean): StuckIncident | undefined {
    const index = this.#armed.findIndex(fits)
    return index < 0 ? undefined : this.#armed.splice(index, 1)[0]
  }

  /** Waits for the first calls of a new build, which often belong to its takeover. */
  #strikeBuild(execution: Execution, build: number): void {
    const name = formatExecution(execution)
    if (build === 0 || this.#costs.has(name) || !this.#take(({ kind }) => kind === "slow-in-build")) return
    this.#world.count("stuck: slow-in-build")
    this.#costs.set(name, { build, byReplica: this.#world.replicas.map(() => COST_MAX) })
  }

  /** Makes the latest execution expensive. Liars and spare replicas often have faster machines. */
  #strike(kind: StuckIncident["kind"]): void {
    const { replicas, genesis } = this.#world
    const random = this.#random
    const costOn = (replica: number): number => {
      if (kind === "endless") return Number.POSITIVE_INFINITY
      const isFast =
        this.#processes.isLying(replica) || (replica >= genesis.voters.length && random.chance(0.7))
      return isFast || (kind === "slow-on-some" && random.chance(0.5))
        ? 0
        : random.pick([1.02, 1.02, 3, COST_MAX])
    }
    this.#world.count(`stuck: ${kind}`)
    this.#costs.set(formatExecution(this.#latest), {
      byReplica: replicas.map((_, replica) => costOn(replica)),
    })
  }

  /** Restarts every replica on a machine that is too slow for a call that may have been answered. */
  #slowDownMachines(): void {
    if (this.#costs.has(formatExecution(this.#latest))) return
    this.#strike("slower-machines")
    const keepsProofs = this.#random.chance(0.3)
    for (const [index, replica] of this.#world.replicas.entries()) {
      if (!replica.isUp) continue
      if (keepsProofs) replica.stop()
      this.#restart(index)
    }
  }

  #restart(index: number): void {
    this.#world.replicas[index]?.crash()
    this.#processes.restartProcess(index, 50 + this.#random.exponential(400))
  }

  /** Moves a replica that has just made a statement to a faster machine, without the watchdog's records. */
  #move(index: number, execution: Execution): void {
    const name = formatExecution(execution)
    const cost = this.#costs.get(name)
    if (cost === undefined || !this.#world.replicas[index]?.isUp) return
    this.#world.count("stuck: a voter forgets its statement")
    this.#diskOf(index).forgetWatchdog()
    if (Number.isFinite(cost.byReplica[index]))
      this.#costs.set(name, { ...cost, byReplica: cost.byReplica.with(index, 0) })
    this.#restart(index)
  }

  /** Lets the liars answer a correct replica's statement. Returns false to suppress the output. */
  #observe(index: number, output: ReplicaOutput): boolean {
    const { lie } = this.#plan
    if (output._tag === "Send" && this.#plan.incidents.length > 0) this.#noteVote(index, output.bytes)
    if (output._tag === "Abstain" && output.execution !== undefined)
      this.#world.count("stuck: a voter abstains")
    if (output._tag !== "Append") return true
    const entry = STATE_MACHINE_ENTRIES.decode(output.bytes)
    if (entry._tag === "QuarantineRequest") this.#world.count("stuck: a voter requests a quarantine")
    const isMasked = this.#diskOf(index).wasRolledBack && this.#world.mode.quorum > 1
    if (entry._tag === "Stuck" && entry.isProven && !isMasked)
      invariant(
        entry.execution.seq > (this.#released.get(index) ?? 0),
        "a replica has no proof for an entry that it has released",
      )
    const { scenario, schedule, healedAtMs } = this.#world
    // A group that masks liars counts a replica that forgets its statement among them.
    const mayForget = scenario.faultModel === "crash" && scenario.faults > 0 && healedAtMs === 0
    if (mayForget && entry._tag === "Stuck" && entry.isProven && this.#random.chance(0.3))
      schedule.after(this.#random.exponential(20), "a replica moves", () =>
        this.#move(index, entry.execution),
      )
    if (lie === "none") return true
    if (this.#processes.isLying(index)) return entry._tag !== "Finished" || entry.execution.seq === 0
    if (entry._tag !== "Stuck") return true
    for (const [liar, { replica }] of this.#world.replicas.entries()) {
      if (!this.#processes.isLying(liar)) continue
      const forge = (): Buffer =>
        lie === "finished"
          ? STATE_MACHINE_ENTRIES.encode("Finished", { ...entry, replica })
          : STATE_MACHINE_ENTRIES.encode("Stuck", {
              ...entry,
              replica,
              isProven: true,
              voters: [],
              seen: 2 ** 40,
            })
      this.#world.count(`stuck: a liar ${lie === "finished" ? "claims to have finished" : "states it too"}`)
      this.#world.schedule.after(this.#random.exponential(100), `${replica} lies`, () => {
        this.#world.log.append(replica, `replica.${replica}`, forge())
      })
    }
    return true
  }

  #noteVote(index: number, bytes: Uint8Array): void {
    const seq = unlessMalformed(() => decodeVoteStatement(decodeVote(bytes).statement))?.seq ?? 0
    this.#released.set(index, Math.max(seq, this.#released.get(index) ?? 0))
  }

  /** The operator looks for replicas that have been stuck for long. After the faults, it also lifts the quarantine. */
  #poll(): void {
    const { replicas, schedule, log, healedAtMs, isOver } = this.#world
    for (const [index, { protocol }] of replicas.entries()) {
      const { stuck, quarantine } = protocol?.status ?? {}
      if (stuck !== undefined) this.#attend(index, stuck)
      if (healedAtMs > 0 && !isOver && (quarantine?.(log.nowMs).length ?? 0) > 0) this.#append(encodeLift())
    }
    schedule.after(OPERATOR_POLL_MS, "an operator looks for stuck calls", () => this.#poll())
  }

  /** The operator knows the code, and so skips only a call that never ends. For any other, it raises the limit. */
  #attend(replica: number, stuck: StuckStatus): void {
    const [name, { nowMs }] = [formatExecution(stuck), this.#world.schedule]
    const sinceMs = this.#stuckSinceMs.get(name) ?? nowMs
    this.#stuckSinceMs.set(name, sinceMs)
    if (nowMs - sinceMs < this.#plan.operatorAfterMs) return
    const { byReplica = [], build } = this.#costs.get(name) ?? {}
    const cost = byReplica[replica] ?? 0
    const isStuckEverywhere = build !== undefined || !Number.isFinite(cost)
    if (this.#plan.isPatient === true && isStuckEverywhere && this.#canVotersSkip(stuck)) return
    if (Number.isFinite(cost) && this.#limits.has(replica)) return
    if (!Number.isFinite(cost) && this.#isPassed(stuck)) return
    this.#world.count(`stuck: an operator ${Number.isFinite(cost) ? "raises the limit" : "skips"}`)
    if (!Number.isFinite(cost)) return this.#append(encodeSkip(stuck))
    this.#limits.set(replica, COST_MAX)
    this.#restart(replica)
  }

  /** A correct voter has passed the entry, so a replica is stuck there only because its state is wrong. */
  #isPassed({ seq }: Execution): boolean {
    return this.#world.replicas.some(({ protocol }, index) => {
      const { applied = 0, role, build } = protocol?.status ?? {}
      return (
        applied >= seq && role === "voter" && build?.executes !== false && !this.#processes.isLying(index)
      )
    })
  }

  /** Judges by what has happened to the voters that the verdict lacks, and not by the proofs that they claim. */
  #canVotersSkip({ seq, missing, unproven, finished }: StuckStatus): boolean {
    return this.#world.replicas.every(({ replica, isRetired, halts }, index) => {
      if (!missing.includes(replica) && !unproven.includes(replica)) return true
      const isFaulty = isRetired || halts.length > 0 || this.#processes.isLying(index)
      const hasProof = (this.#acknowledged.get(index) ?? seq) < seq && (this.#released.get(index) ?? 0) < seq
      return !isFaulty && hasProof && !finished.includes(replica)
    })
  }

  #diskOf(index: number): SimulatedDisk {
    return this.#world.disks[index] as SimulatedDisk // each replica has one
  }

  #append(bytes: Uint8Array): void {
    this.#world.log.append(OPERATOR_SOURCE, OPERATOR_SOURCE, bytes)
  }
}
