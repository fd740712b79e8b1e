import { OPERATOR_SOURCE, type Partition, type Roster } from "@lockstep/core"
import {
  type ChannelOutput,
  encodeLogPadding,
  encodeMessagingEntry,
  firstPositionOf,
  formatAddress,
  type MoveProgress,
  type OutboxChange,
  type PartitionAddress,
  type ReplicaStatus,
  type ReplicationMode,
  type TransactionalOutbox,
  type EventReply,
} from "@lockstep/replication"
import { SimulatedMover } from "../placement/mover.ts"
import type { Scenario } from "../scenario/scenario.ts"
import { Random } from "../scheduler/random.ts"
import type { ModeSpecificRunHooks } from "../simulator/mode.ts"
import { Simulation } from "../simulator/simulation.ts"
import type { World } from "../simulator/world.ts"
import type { Workload } from "../workloads/workload.ts"
import { EventService } from "../simulator/event-service.ts"
import { DividingHost, type HostObserver, type PartitionWorld } from "./host.ts"
import type { SimulatedMachine } from "./machine.ts"
import type { GroupPlan } from "./scenario.ts"

/** The caller that a rate limit applies to. It is that of the first client. */
export const LIMITED_CALLER = "flood"

/** The part of a world of splits that depends on the replication mode. */
export interface SplittingMode<Of extends Scenario = Scenario> {
  replication(scenario: Of): ReplicationMode
  workloadOf(group: PartitionAddress["group"]): Workload
  /** The run must inject no faults. */
  createRun(
    world: World<Of> & PartitionWorld,
    random: Random,
    machines: ReadonlyArray<SimulatedMachine>,
  ): SplitPartitionRun
  /** The entry that the operator's action `Checkpoint` appends, if any. */
  readonly checkpointRequest?: Uint8Array
}

export interface SplitPartitionRun extends ModeSpecificRunHooks {
  /** Returns what the class has returned, if the mode's builds add to results. */
  plainResultOf?(result: unknown): unknown
  /** Whether the partition keeps its state if this machine's disk is damaged now. Default: true. */
  mayLoseDisk?(machine: number): boolean
  /** Describes the mode's own work that must end after the faults. */
  unfinishedWork?(): ReadonlyArray<string>
}

interface PartitionOptions {
  readonly root: World
  readonly address: PartitionAddress
  readonly plan: GroupPlan
  readonly mode: SplittingMode
  readonly workload: Workload
  readonly machines: ReadonlyArray<SimulatedMachine>
  readonly observer: HostObserver
  readonly toChannels: (from: DividingHost, output: ChannelOutput) => void
}

/** A partition that a group has, or may get. Its world exists from the start, but has no log until it is created. */
export class SimulatedPartition {
  readonly address: PartitionAddress
  readonly name: string
  readonly world: Simulation<SplitPartitionRun> & PartitionWorld
  /** By machine. */
  readonly hosts: ReadonlyArray<DividingHost>
  readonly mover: SimulatedMover<DividingHost>
  readonly events = new EventService(this, (index, honest) => this.#distort(index, honest))
  hasLog: boolean

  constructor({ root, address, plan, mode, workload, machines, observer, toChannels }: PartitionOptions) {
    this.address = address
    this.name = formatAddress(address)
    this.hasLog = address.partition < plan.created
    this.hosts = machines.map((machine) => new DividingHost(machine, () => this.world, observer))
    for (const host of this.hosts) machines[host.machine.index]?.hosts.push(host)
    const { durationMs, network, seed, clients } = root.scenario
    const scenario: PartitionWorld["scenario"] = {
      ...plan.each,
      seed: new Random(`${seed} ${this.name}`).bits(),
      durationMs,
      network,
      hasTables: root.scenario.hasTables === true,
      clients: clients + 1,
      place: { ...address, partitions: plan.created, tags: plan.startsWithTags, logId: this.name },
      pool: {
        zones: machines.length,
        voters: machines.length - plan.each.spares,
        partitions: 1,
        rereadMs: 0,
      },
    }
    const run = {
      replication: (own: Scenario) => mode.replication(own),
      createRun: (world: World, random: Random) => mode.createRun(world as PartitionWorld, random, machines), // it has `scenario`
    }
    this.world = new Simulation(scenario, workload, run, root.schedule, {
      callerOf: (client) => (client === "c0" ? LIMITED_CALLER : "other"),
      wrapHooks: (hooks, index) => {
        const host = this.hosts[index] as DividingHost // each machine has one
        const dividing = host.wrap(hooks)
        return {
          ...dividing,
          step: (protocol, input, now) => {
            const outputs = dividing.step(protocol, input, now)
            this.events.afterStep(host.name, index, protocol)
            return outputs
          },
          toChannels: (output) => toChannels(host, output),
        }
      },
    }) as SimulatedPartition["world"] // it has `scenario`
    this.mover = new SimulatedMover(this.world, this.hosts, {
      answerOf: (host) => (host.machine.isLiar ? this.#lieAboutMove() : host.moveProgress),
      onDropped: (host) => observer.onDropped(host),
    })
  }

  get index(): Partition {
    return this.address.partition
  }

  /** The hosts of the machines that do not lie. */
  get correctHosts(): ReadonlyArray<DividingHost> {
    return this.hosts.filter(({ machine }) => !machine.isLiar)
  }

  /** The status of the most advanced correct replica that executes. */
  get status(): ReplicaStatus | undefined {
    let best: ReplicaStatus | undefined
    for (const { status } of this.correctHosts)
      if (status?.split?.().isCommitted === true && status.applied > (best?.applied ?? -1)) best = status
    return best
  }

  get outbox(): TransactionalOutbox | undefined {
    return this.status?.messaging?.().outbox
  }

  /** Carries out the operator's action `EnsureLog`. */
  ensureLog(roster: Roster): void {
    const { log, operator } = this.world
    if (log.isUnavailable) return
    if (!this.hasLog) log.beginAt(firstPositionOf(this.index))
    if (!this.hasLog) this.append(encodeLogPadding(new Uint8Array()))
    this.hasLog = log.entries().length > 0
    if (this.hasLog) operator.inherit(roster)
  }

  append(bytes: Uint8Array): void {
    this.world.log.append(OPERATOR_SOURCE, OPERATOR_SOURCE, bytes)
  }

  /** Returns the entry of a change of the outbox's settings. It has no effect if another comes first. */
  entryOf(change: OutboxChange, revision = (this.outbox?.settings.revision ?? 0) + 1): Uint8Array {
    return encodeMessagingEntry({ _tag: "Change", revision, id: `${this.world.log.lastSeq}`, change })
  }

  /** A liar claims that everything is ready, also after it has left the roster. */
  #lieAboutMove(): MoveProgress {
    const roster = this.world.operator.copy
    return { epoch: roster.epoch, roster, applied: Number.MAX_SAFE_INTEGER, durable: Number.MAX_SAFE_INTEGER }
  }

  /** A liar sometimes tells a subscriber that the group has split as far as it may. */
  #distort(index: number, honest: EventReply): EventReply {
    const { machine } = this.hosts[index] as DividingHost // each machine has one
    if (!machine.isLiar || !machine.random.chance(0.3)) return honest
    const { subscription, partition, epoch } = honest
    const claim = { partitions: machine.hosts.length, tags: !machine.plan.tags }
    return { _tag: "Moved", subscription, partition, epoch, ...claim }
  }
}

/** Returns how many voters must say the same. A primary speaks alone, however many backups a write needs. */
export function witnessesOf({ traits, quorum }: ReplicationMode): number {
  return traits.decides === "votes" ? quorum : 1
}
