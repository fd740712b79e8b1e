import { digest, initialRoster, GroupName, Partition, ReplicaId, type Roster } from "@lockstep/core"
import {
  DEFAULT_CLIENT_LIMITS,
  type PartitionMembership,
  type ReplicationMode,
  type TransferRequest,
} from "@lockstep/replication"
import { SimulatedCaller, type CallRecord } from "../cluster/caller.ts"
import { SimulatedClient } from "../cluster/client.ts"
import { SimulatedDisk } from "../cluster/disk.ts"
import { SimulatedPages } from "../cluster/disk-pages.ts"
import { SimulatedEffectRunner } from "../cluster/effect-runner.ts"
import { SimulatedLog } from "../cluster/log.ts"
import type { ModeSpecificRunHooks, SimulatedMode } from "./mode.ts"
import { stubTracingObserver } from "../cluster/command-trace.ts"
import { SCRUB_REST_MS } from "./cold-damage.ts"
import { Nemesis } from "./nemesis.ts"
import { SimulatedNetwork } from "../cluster/network.ts"
import { SimulatedOperator } from "../cluster/operator.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../scheduler/random.ts"
import { SimulatedReplica } from "../cluster/replica.ts"
import type { SimulatedReplicaHooks } from "../cluster/replica-environment.ts"
import type { Fault } from "../scenario/faults.ts"
import type { PartitionPlace, Scenario } from "../scenario/scenario.ts"
import { loneFaultOf } from "../scenario/sick-machines.ts"
import { EventSchedule } from "../scheduler/schedule.ts"
import { CALLS_AFTER_HEALING } from "../checkers/tail.ts"
import { definitionsOf, type Workload } from "../workloads/workload.ts"
import type { BrokenLogSnapshot, PhasedWorld } from "./world.ts"

/** The share of the worlds in which all replicas write their checkpoints slowly, so that execution waits for them. */
const SLOW_WRITERS_SHARE = 0.15
/** One world in three also takes checkpoints by the size of its entries. */
const CHECKPOINT_BYTES = [2000, EFFECTIVELY_UNLIMITED, EFFECTIVELY_UNLIMITED]

/** Virtual time that callers get to complete their calls after the last fault. */
const HEALING_MS = 60_000
/** Default quiet period at the end of a run, long enough for the slowest message to arrive. */
const QUIET_MS = 20_000

const ONLY_PARTITION: PartitionPlace = {
  group: GroupName("simulated"),
  partition: Partition(0),
  partitions: 1,
  logId: "log",
}

/** The hooks that a larger world adds to those of the mode, in one of its partitions. */
interface PartitionSetting {
  wrapHooks(hooks: SimulatedReplicaHooks, index: number): SimulatedReplicaHooks
  callerOf(client: string): string
}

/**
 * One simulated run: the replicas and clients of one partition, on a simulated log, network and clock. The
 * scenario fully determines the run. This class only executes the run. The replication mode's plug-in checks
 * the result.
 */
export class Simulation<Part extends ModeSpecificRunHooks = ModeSpecificRunHooks> implements PhasedWorld {
  readonly scenario: Scenario
  readonly workload: Workload
  readonly mode: ReplicationMode
  readonly genesis: Roster
  readonly schedule: EventSchedule
  readonly network: SimulatedNetwork
  readonly log: SimulatedLog
  readonly operator: SimulatedOperator
  readonly replicas: ReadonlyArray<SimulatedReplica>
  readonly clients: ReadonlyArray<SimulatedClient>
  readonly callers: ReadonlyArray<SimulatedCaller>
  readonly disks: Array<SimulatedDisk> = []
  readonly records: Array<CallRecord> = []
  readonly faults: Record<string, number> = {}
  readonly injected: Array<Fault> = []
  healedAtMs = 0
  isOver = false
  /** The mode-specific part of this run. */
  readonly modeRun: Part
  readonly #nemesis: Nemesis
  readonly #setting: PartitionSetting | undefined

  constructor(
    scenario: Scenario,
    workload: Workload,
    simulated: Pick<SimulatedMode<Scenario, Part>, "createRun" | "replication">,
    schedule = new EventSchedule(),
    setting?: PartitionSetting,
  ) {
    this.#setting = setting
    this.schedule = schedule
    this.scenario = scenario
    this.workload = workload
    const random = new Random(`simulation ${scenario.seed}`)
    this.network = new SimulatedNetwork(this.schedule, random.fork("network"), scenario.network)
    this.log = new SimulatedLog(
      this.schedule,
      random.fork("log"),
      this.network,
      scenario.timeRate,
      this.#place.logId,
    )
    const mode = (this.mode = simulated.replication(scenario))
    const names = Array.from({ length: mode.replicas + scenario.spares }, (_, i) =>
      ReplicaId((i === mode.replicas ? scenario.spareName : undefined) ?? `r${i}`),
    )
    this.genesis = initialRoster(names.slice(0, mode.replicas))
    const modeRun = (this.modeRun = simulated.createRun(this, random))
    this.operator = new SimulatedOperator({
      schedule: this.schedule,
      network: this.network,
      log: this.log,
      random: new Random(`operator ${scenario.seed}`),
      mode,
      genesis: this.genesis,
      staleRate: scenario.staleRosterRate ?? 0,
      replicas: () => this.replicas,
      mayVote: (index) => modeRun.mayVote?.(index) !== false,
      mayLeave: (index) => modeRun.mayLeave?.(index) !== false,
    })
    this.replicas = names.map((name, index) => this.#replica(name, index, random))
    this.clients = Array.from({ length: scenario.clients }, (_, i) => this.#client(`c${i}`, random))
    this.callers = this.clients.flatMap((client, i) =>
      Array.from({ length: scenario.callersPerClient }, (_, j) => this.#caller(client, [i, j], random)),
    )
    this.#nemesis = new Nemesis(this, modeRun, random.fork("nemesis"))
  }

  /**
   * Runs the simulation in three phases. First, clients make calls while faults are injected. Then all faults
   * are repaired and clients make a few more calls. Finally, time passes without calls, so that the replicas
   * can converge.
   */
  run(): void {
    const { scenario, schedule, callers, modeRun } = this
    const worlds = [this, ...(modeRun.neighbours ?? [])]
    for (const world of worlds) world.begin()
    schedule.run(scenario.durationMs)
    for (const world of worlds) world.heal()
    if (modeRun.settle !== undefined) {
      for (const caller of worlds.flatMap((world) => world.callers)) caller.stop()
      return modeRun.settle()
    }
    for (const caller of callers) caller.finishAfter(CALLS_AFTER_HEALING)
    const isDone = (): boolean => callers.every((caller) => caller.isDone)
    schedule.run(this.healedAtMs + HEALING_MS, isDone)
    schedule.run(schedule.nowMs + (this.modeRun.graceMs ?? 0), isDone)
    for (const caller of callers) caller.stop()
    modeRun.complete?.()
    this.isOver = true
    schedule.run(schedule.nowMs + (this.modeRun.quietMs ?? QUIET_MS))
    modeRun.finish?.()
  }

  begin(): void {
    this.#nemesis.schedule()
    for (const caller of this.callers) caller.start()
  }

  heal(): void {
    this.#nemesis.heal()
    this.healedAtMs = this.schedule.nowMs
  }

  /** Injects a fault now, whatever the mode's budget. */
  inject(fault: Fault): void {
    this.#nemesis.applyFault(fault)
  }

  count(kind: string): void {
    this.faults[kind] = (this.faults[kind] ?? 0) + 1
  }

  get breakage(): BrokenLogSnapshot | undefined {
    return this.#nemesis.breakage
  }

  #replica(replica: ReplicaId, index: number, random: Random): SimulatedReplica {
    const { schedule, network, log, mode, scenario, workload, modeRun, operator } = this
    const { seed, sessionLimits, actorBytesMax, checkpointEveryBatches } = scenario
    const modeHooks = modeRun.hooksFor(replica, index)
    const hooks = this.#setting?.wrapHooks(modeHooks, index) ?? modeHooks
    const disk = (this.disks[index] = new SimulatedDisk({
      schedule,
      random: random.fork(`disk ${index}`),
      name: replica,
      journalRandom: new Random(`journal ${seed}/${index}`),
    }))
    if (scenario.hasTables === true && mode.storage === "copies")
      disk.pages = new SimulatedPages(
        { index: this.#place.partition, types: new Set(definitionsOf(workload).keys()) },
        (kind) => this.count(kind),
      )
    return new SimulatedReplica({
      schedule,
      network,
      log,
      replica,
      mode,
      membership: this.#membership,
      hooks,
      settings: {
        determinism: workload.determinism,
        ...(workload.semantics !== undefined && { semantics: workload.semantics }),
        ...(workload.hasSecret === true && { proposedSecret: digest(`secret ${seed}/${index}`) }),
        ...(mode.traits.executes === "all" && { observer: stubTracingObserver(replica) }),
        partitions: this.#place.partitions,
        tags: this.#place.tags,
        sessionLimits,
        actorBytesMax,
        ...(new Random(`headroom ${seed}/${index}`).chance(0.1) && {
          actorHeadroom: () => 2,
          isHeapCrowded: () => true,
        }),
        ...(checkpointEveryBatches > 0 && {
          checkpointEveryBatches,
          checkpointEveryBytes: new Random(`bytes ${seed}`).pick(CHECKPOINT_BYTES),
          ...(hasSlowWriters(scenario) && { unwrittenBytesMax: 400, changedBytesMin: 1000 }),
          replayBytesMin: new Random(`shortcut ${seed}`).chance(0.4) ? 0 : undefined,
          checkpointRows: new Random(`rows ${seed}/${index}`).pick([1, 3, EFFECTIVELY_UNLIMITED]),
        }),
      },
      disk,
      scrubRestMs: scenario.coldDamageAtMs && SCRUB_REST_MS,
      effects: this.#effectRunner(index),
      random: random.fork(replica),
      generateClockRate: (own) => modeRun.generateClockRate(own),
      toClient: (from, to, bytes) => this.#toClient(from, to, bytes),
      toPeer: (from, to, request) => this.#toPeer(from, to, request),
      onTruncatable: (below) => log.truncate(below - scenario.truncationMargin),
      toPeers: (from, bytes, to) => this.#toPeers(from, bytes, to),
      rosterCopy: () => operator.readCopy(),
    })
  }

  #effectRunner(index: number): SimulatedEffectRunner {
    return new SimulatedEffectRunner({
      schedule: this.schedule,
      random: new Random(`effects ${this.scenario.seed}/${index}`),
      effects: this.workload.effects,
      isHealed: () => this.healedAtMs > 0,
      count: (fault) => this.count(fault),
    })
  }

  #client(name: string, random: Random): SimulatedClient {
    const { schedule, network, log, mode, scenario } = this
    const { deadlineMs, windowMax } = scenario
    return new SimulatedClient({
      name,
      mode,
      caller: (this.#setting ?? this.modeRun).callerOf?.(name),
      copy: this.modeRun.classCopyOf?.(name),
      membership: this.#membership,
      limits: { ...DEFAULT_CLIENT_LIMITS, deadlineMs, windowMax },
      stretchMs: mode.uses.includes("log") ? scenario.stretchMs : undefined,
      schedule,
      network,
      log,
      random: random.fork(name),
      toReplica: (from, replica, bytes) => this.#toReplica(from, replica, bytes),
      isListening: (asked) => this.replicas.some(({ replica, protocol }) => replica === asked && protocol),
      copiedRoster: () => (this.modeRun.operator ?? this.operator).copy,
      announcedRoster: () => this.operator.announced,
    })
  }

  #caller(
    client: SimulatedClient,
    [i, j]: readonly [client: number, caller: number],
    random: Random,
  ): SimulatedCaller {
    const { schedule, workload, scenario, modeRun } = this
    const { durationMs, operations, clients, callersPerClient } = scenario
    return new SimulatedCaller({
      name: `c${i}.${j}`,
      client,
      workload,
      schedule,
      random: random.fork(`caller ${i}.${j}`),
      thinkMs: (durationMs * (clients * callersPerClient)) / operations,
      ...modeRun.callerOptions?.(i, j),
      onRecord: (record) => this.records.push(record),
    })
  }

  get #membership(): PartitionMembership {
    const { group, partition, logId } = this.#place
    return { group, partition, roster: this.genesis, logId }
  }

  get #place(): PartitionPlace {
    return this.scenario.place ?? ONLY_PARTITION
  }

  #toClient(from: ReplicaId, to: string, bytes: Uint8Array): void {
    const client = this.clients.find(({ id }) => id === to)
    if (client === undefined) return
    this.network.send(from, client.name, "vote", "datagram", () => {
      if (client.id === to) client.handleReply(from, bytes)
    })
  }

  #toReplica(from: string, to: ReplicaId, bytes: Uint8Array): void {
    this.modeRun.onRequest?.(to, bytes)
    const replica = this.replicas.find(({ replica: name }) => name === to)
    if (replica !== undefined)
      this.network.send(from, to, "ask", "datagram", () => replica.handleClientMessage(bytes))
  }

  #toPeers(from: ReplicaId, bytes: Uint8Array, to?: ReplicaId): void {
    for (const peer of this.replicas)
      if (peer.replica !== from && (to === undefined || peer.replica === to))
        this.network.send(from, peer.replica, "tell", "datagram", () => peer.handlePeerMessage(from, bytes))
  }

  #toPeer(from: ReplicaId, to: ReplicaId, request: TransferRequest): void {
    const [asking, asked] = [from, to].map((name) => this.replicas.find(({ replica }) => replica === name))
    if (asking === undefined || asked === undefined) return
    this.network.send(from, to, "request", "datagram", () => {
      for (const answer of asked.serve(request))
        this.network.send(to, from, "answer", "datagram", () => asking.answer(to, answer))
    })
  }
}

function hasSlowWriters(scenario: Scenario): boolean {
  // Slow writers affect every machine, so they do not belong in a world whose only fault is one machine.
  if (loneFaultOf(scenario) !== undefined) return false
  return scenario.hasSlowWriters ?? new Random(`writers ${scenario.seed}`).chance(SLOW_WRITERS_SHARE)
}
