import type { ReplicaId, Roster } from "@lockstep/core"
import type { Incarnation, ReplicaStatus, SplitView } from "@lockstep/replication"
import { SimulatedExecutor } from "../../../cluster/executor.ts"
import type { SimulatedReplicaHooks } from "../../../cluster/replica-environment.ts"
import type { Fault } from "../../../scenario/faults.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../../scheduler/random.ts"
import type { World } from "../../../simulator/world.ts"
import type { PartitionWorld } from "../../../split/host.ts"
import type { SplitPartitionRun } from "../../../split/partition.ts"
import { definitionsOf, withMethodsMarkedAsynchronous } from "../../../workloads/workload.ts"
import { clockErrorBounds } from "../scenario.ts"
import { TermObserver } from "../term-tracker.ts"
import { scheduleUncleanElections } from "../unclean-elections.ts"
import { FinalityChecker } from "./finality.ts"
import type { DividingScenario } from "./scenario.ts"

/** Longer than a division waits. */
const STUCK_MS = 13_000

/** The machines of a partition's group. */
interface Machines {
  /** Strikes the machine `target`, if the group tolerates that. */
  strike(fault: Fault): void
  /** Reads the wall clock. All machines agree on it, because accounts complain about early timers. */
  readonly clock: () => number
}

/** One partition's primaries, the disks that it can spare, and the faults that follow its split records. */
export class DividingRun implements SplitPartitionRun {
  readonly finality = new FinalityChecker()
  /** Descriptions of the claims of durability that the disks contradict. */
  readonly falseClaims = new Set<string>()
  readonly #world: World<DividingScenario> & PartitionWorld
  readonly #random: Random
  readonly #machines: Machines
  readonly #executors: Array<SimulatedExecutor> = []
  /** Undefined until a replica has the partition's first roster. */
  #succession: TermObserver | undefined
  #hasLostDisk = false
  #executing = 0

  constructor(world: World<DividingScenario> & PartitionWorld, random: Random, machines: Machines) {
    this.#world = world
    this.#random = random.fork("ambush")
    this.#machines = machines
  }

  get logSkewMs(): number {
    return 2 * clockErrorBounds(this.#world.scenario.setting).logMs
  }

  get succession(): TermObserver | undefined {
    return this.#succession
  }

  generateClockRate(random: Random): number {
    return 1 + (2 * random.real() - 1) * clockErrorBounds(this.#world.scenario.setting).rate
  }

  hooksFor(replica: ReplicaId, index: number): SimulatedReplicaHooks {
    const { scenario, schedule, workload, disks } = this.#world
    const { lingering } = scenario.setting
    const classes = definitionsOf(workload)
    const definitions = lingering > 0 ? withMethodsMarkedAsynchronous(classes) : classes
    const { clock } = this.#machines
    const random = new Random(`once ${scenario.seed}/${index}`)
    const executor = new SimulatedExecutor({ schedule, replica, random, timeRate: 1, lingering, clock })
    this.#executors[index] = executor
    let viewOf: ReplicaStatus["split"]
    let view: SplitView | undefined
    return {
      onStart: () => {
        executor.startIncarnation(definitions)
        viewOf = view = undefined
        const journal = disks[index]?.journal.records() ?? []
        return { definitions, incarnation: executor.incarnation, journal, deltaRowBytesMin: 0 }
      },
      step: (protocol, input, now) => {
        const outputs = protocol.step(input, { ...now, wallMs: clock() })
        const before = view
        view = (viewOf ??= protocol.status.split)?.()
        const isElection = outputs.some((output) => output._tag === "Report" && output.event.event === "term")
        if (view === undefined || !(isElection || differs(view, before))) return outputs
        const { status } = protocol
        this.#observe(status, view, isElection ? replica : undefined)
        const hasRecorded = view.state !== before?.state && outputs.some(({ _tag }) => _tag === "Journal")
        if (hasRecorded && status.term?.isPrimary === true) this.#ambush(index, view)
        return outputs
      },
      onOutput: (output) => {
        if (output._tag === "Append") this.#succession?.said(output.bytes)
      },
      execute: (execution, done) => {
        const mayStick = view?.state.phase._tag === "Held" && this.#world.healedAtMs === 0
        const isStuck = mayStick && random.chance(scenario.stuckRate)
        if (isStuck) this.#world.count("split: an execution is stuck")
        this.#executing++
        executor.run(execution, (executed) =>
          schedule.after(isStuck ? STUCK_MS : 0, "an execution ends", () => {
            this.#executing--
            done(executed)
          }),
        )
      },
    }
  }

  schedule(): void {
    const { scenario, replicas } = this.#world
    if (scenario.setting.replication === "asynchronous")
      scheduleUncleanElections(this.#world, () => replicas.map(({ replica }) => replica))
  }

  inject(): void {
    // The group injects the faults.
  }

  allowsFault(): boolean {
    return true
  }

  /** A command whose caller has given up could otherwise take effect during the audit. */
  unfinishedWork(): ReadonlyArray<string> {
    return this.#executing > 0 ? [`${this.#executing} executions run`] : []
  }

  mayLeave(machine: number): boolean {
    return this.#isSpare(machine)
  }

  mayLoseDisk(machine: number): boolean {
    const isTolerated = this.#isSpare(machine) || this.#leavesUncleanElection(machine)
    this.#hasLostDisk ||= isTolerated
    return isTolerated
  }

  /** `elector` is the replica, if it has just read an election. */
  #observe({ term, roster }: ReplicaStatus, view: SplitView, elector: ReplicaId | undefined): void {
    if (term === undefined || this.#world.scenario.place.partition >= view.partitions) return
    const succession = (this.#succession ??= this.#observerFrom(roster))
    if (elector !== undefined && term.isPrimary && term.term === succession.term)
      this.finality.onElected(elector, view)
    this.finality.observe(view, term)
    if (view.isDurable && this.#isChild && !this.#hasLostDisk) this.#checkIsStored(roster)
  }

  get #isChild(): boolean {
    const { partition, partitions } = this.#world.scenario.place
    return partition >= partitions
  }

  #observerFrom(genesis: Roster): TermObserver {
    const { log, scenario, operator } = this.#world
    return new TermObserver({ log, setting: scenario.setting, genesis, rosters: () => operator.proposed })
  }

  #checkIsStored({ voters, epoch }: Roster): void {
    const { replicas, disks, operator } = this.#world
    const holders = replicas.filter(
      ({ replica }, index) => voters.includes(replica) && disks[index]?.checkpointSeq !== 0,
    )
    if (2 * holders.length <= voters.length && epoch === operator.stated.epoch)
      this.falseClaims.add(`${holders.length} of ${voters.length} voters have a checkpoint`)
  }

  /** Random faults hit the moments between a split record and its commit too rarely. */
  #ambush(primary: number, { state: { phase } }: SplitView): void {
    const { schedule, scenario, replicas } = this.#world
    const random = this.#random
    const isPruning = phase._tag === "Divided" && phase.prunedSteps > 0
    if (!random.chance(scenario.ambushRate / (isPruning ? 10 : 1))) return
    const { leaseMs, backupTimeoutMs } = scenario.setting.timing
    const strikeAfter = (delayMs: number, fault: Pick<Fault, "kind" | "target" | "durationMs">): void =>
      schedule.after(delayMs, `${fault.kind} after a split record`, () => {
        if (this.#world.healedAtMs === 0)
          this.#machines.strike({ ...fault, atMs: schedule.nowMs, amount: random.real() })
      })
    const successor = random.pick(replicas).replica
    if (random.chance(0.15))
      return schedule.after(0, "a hand-over", () =>
        replicas[primary]?.request({ _tag: "HandOver", to: successor }),
      )
    // The primary of an asynchronous group may become its only in-sync replica, and then lose its disk.
    const isAlone = scenario.setting.replication === "asynchronous" && random.chance(0.4)
    const lateMs = isAlone
      ? 2 * backupTimeoutMs
      : random.pick([random.exponential(20), random.real() * 2 * backupTimeoutMs])
    for (const target of replicas.keys())
      if (target !== primary && (isAlone || random.chance(0.6)))
        strikeAfter(0, { kind: "deaf", target, durationMs: lateMs + 20 })
    const kind = isAlone ? "disk-lost" : random.pick(["crash", "isolate", "aside", "disk-lost"])
    strikeAfter(lateMs, { kind, target: primary, durationMs: random.pick([0, 1.5 * leaseMs]) })
  }

  /** Whether enough other running replicas are in sync to hold every acknowledged write, or to lose only the latest. */
  #isSpare(machine: number): boolean {
    const isLossy = this.#world.scenario.setting.replication === "asynchronous"
    return (this.#succession?.quorums ?? []).every(({ inSync, acknowledgements }) => {
      const others = inSync.filter((member) => ![-1, machine].includes(this.#runningIndexOf(member)))
      return others.length >= (isLossy ? 1 : Math.max(1, inSync.length - acknowledgements))
    })
  }

  /** An asynchronous group survives the first loss of any disk, if a majority of its voters can continue the log. */
  #leavesUncleanElection(machine: number): boolean {
    const { scenario, operator, replicas, disks } = this.#world
    const { voters } = operator.stated
    const hasLog = (index: number): boolean => !this.#isChild || disks[index]?.checkpointSeq !== 0
    return (
      scenario.setting.replication === "asynchronous" &&
      scenario.truncationMargin === EFFECTIVELY_UNLIMITED &&
      !this.#hasLostDisk &&
      voters.length >= 3 &&
      replicas.every(({ replica }, index) => index === machine || !voters.includes(replica) || hasLog(index))
    )
  }

  /** Returns -1 if the process has ended. Before the first election, a member stands for any process. */
  #runningIndexOf({ replica, incarnation }: Incarnation): number {
    return this.#world.replicas.findIndex(
      (other, index) =>
        other.replica === replica &&
        other.protocol !== undefined &&
        (incarnation === "" || incarnation.split("+")[0] === this.#executors[index]?.incarnation),
    )
  }
}

/** A status is too expensive to take after every step. */
function differs(view: SplitView, before: SplitView | undefined): boolean {
  return FACTS.some((fact) => view[fact] !== before?.[fact])
}

const FACTS = ["state", "isDrained", "isCommitted", "finalUpTo", "isDurable"] as const
