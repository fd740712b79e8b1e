import { type ActorContext, Command, Replicated } from "@lockstep/actor"
import { encodeIntoSharedBuffer, GroupName, Partition, partitionOf, SESSION_LIMITS } from "@lockstep/core"
import { type ChannelOutput, stateMachine } from "@lockstep/replication"
import type { SimulatedReplica } from "../../cluster/replica.ts"
import type { Scenario } from "../../scenario/scenario.ts"
import { EFFECTIVELY_UNLIMITED, Random } from "../../scheduler/random.ts"
import { EventSchedule } from "../../scheduler/schedule.ts"
import type { ModeSpecificRunHooks } from "../../simulator/mode.ts"
import { Simulation } from "../../simulator/simulation.ts"
import type { World } from "../../simulator/world.ts"
import { definitionsOf, type Workload } from "../../workloads/workload.ts"

/** The calls arrive within this time. */
const LOAD_MS = 1000
/** The time that is measured. It covers the last acknowledgements, and one round of all periodic work. */
const MEASURED_MS = 10_000
const WARM_UP_MS = 500

/** The load of a group without faults. */
export interface TrafficLoad {
  readonly partitions: number
  /** The number of calls to each partition, all within one second. */
  readonly callsPerPartition: number
  /** Each call sends a message to one of this many other partitions. With 0, it sends none. */
  readonly peers: number
}

/** The work of a group, and the traffic that it has caused. */
export interface Traffic {
  readonly calls: number
  readonly messages: number
  readonly entries: number
  /** Packets that clients, replicas and logs have received, without the entries that replicas read. */
  readonly packets: number
  readonly seconds: number
}

/** Runs a state machine group with three voters for each partition, and counts its traffic. */
export function measureTraffic({ partitions, callsPerPartition, peers }: TrafficLoad): Traffic {
  const [group, random] = [new CountedGroup(partitions), new Random("traffic")]
  const { schedule } = group
  schedule.run(WARM_UP_MS / 2)
  for (let from = 0; from < partitions; from++) group.call(from) // opens the session
  schedule.run(WARM_UP_MS)
  const before = group.traffic
  for (let from = 0; from < partitions; from++)
    for (let left = callsPerPartition; left > 0; left--) {
      const [atMs, to] = [random.real() * LOAD_MS, (from + random.integer(1, peers)) % partitions]
      schedule.after(atMs, "a call", () => group.call(from, peers === 0 ? undefined : to))
    }
  schedule.run(schedule.nowMs + MEASURED_MS)
  return trafficBeyond(group.traffic, before)
}

/** Subtracts `base` from `all`. */
export function trafficBeyond(all: Traffic, base: Traffic): Traffic {
  return {
    calls: all.calls - base.calls,
    messages: all.messages - base.messages,
    entries: all.entries - base.entries,
    packets: all.packets - base.packets,
    seconds: all.seconds - base.seconds,
  }
}

const GROUP = GroupName("counted")
const MODE = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Forwarder", version: 1, mode: MODE, messaging: true })
class Forwarder {
  count = 0

  @Command()
  forward(to: string, context: ActorContext): void {
    this.count++
    if (to !== "") context.send(Forwarder, to).forward("")
  }
}

const WORKLOAD: Workload = {
  name: "forwarder",
  actorClass: Forwarder,
  determinism: "guarded",
  next: () => ({ key: "", member: "forward", args: [""] }),
  checkHistory: undefined,
  unmodelled: new Set(),
  invariants: new Map(),
}

/** The partitions of one group, on one clock. */
class CountedGroup {
  readonly schedule = new EventSchedule()
  readonly #worlds: ReadonlyArray<World>
  /** The key of one actor in each partition. */
  readonly #keys = new Map<number | undefined, string>()
  #calls = 0

  constructor(partitions: number) {
    for (let i = 0; this.#keys.size < partitions; i++)
      this.#keys.set(partitionOf({ type: "Forwarder", key: `k${i}` }, { partitions }), `k${i}`)
    this.#worlds = Array.from({ length: partitions }, (_, i) => {
      const mode = {
        replication: () => MODE,
        createRun: (world: World) => this.#hooksOf(world, Partition(i)),
      }
      return new Simulation(scenarioOf(Partition(i), partitions), WORKLOAD, mode, this.schedule)
    })
  }

  get traffic(): Traffic {
    const sumOf = (count: (world: World) => number): number =>
      this.#worlds.reduce((sum, world) => sum + count(world), 0)
    return {
      calls: this.#calls,
      messages: sumOf(({ replicas }) => replicas[0]?.protocol?.status.messaging?.().executed ?? 0),
      entries: sumOf(({ log }) => log.entries().length),
      packets: sumOf(({ network }) => network.counts.delivered),
      seconds: this.schedule.nowMs / 1000,
    }
  }

  /** Calls an actor of one partition, which sends a message to the partition `to`. */
  call(partition: number, to?: number): void {
    const [key, args] = [this.#keys.get(partition) ?? "", encodeIntoSharedBuffer([this.#keys.get(to) ?? ""])]
    const command = { id: "call", type: "Forwarder", member: "forward", key, args }
    this.#worlds[partition]?.clients[0]?.invoke(command, (result) => {
      if (result._tag === "Settled" && result.outcome._tag === "Returned") this.#calls++
    })
  }

  #hooksOf(world: World, partition: Partition): ModeSpecificRunHooks {
    return {
      logSkewMs: 0,
      generateClockRate: () => 1,
      inject: () => undefined,
      allowsFault: () => false,
      hooksFor: (_, index) => ({
        onStart: () => ({ definitions: definitionsOf(WORKLOAD) }),
        step: (protocol, input, now) => protocol.step(input, now),
        toChannels: (output) => {
          const replica = world.replicas[index]
          if (replica !== undefined) this.#carryOut(partition, replica, output)
        },
      }),
    }
  }

  #carryOut(partition: Partition, sender: SimulatedReplica, output: ChannelOutput): void {
    if (output._tag === "LookUpRosters") {
      const rosters = this.#worlds.map(({ genesis }) => genesis)
      const input = { _tag: "PeerRosters", group: GROUP, rosters } as const
      return this.schedule.after(1, "rosters", () => sender.handleChannelInput(input))
    }
    const [to, { replica }] = [this.#worlds[output.to.partition], sender]
    const input = {
      _tag: "Channel",
      from: { group: GROUP, partition },
      replica,
      bytes: output.bytes,
    } as const
    for (const receiver of to?.replicas ?? [])
      to?.network.send(replica, receiver.replica, "packet", "datagram", () =>
        receiver.handleChannelInput(input),
      )
  }
}

function scenarioOf(partition: Partition, partitions: number): Scenario {
  return {
    seed: partition,
    mode: MODE.kind,
    place: { group: GROUP, partition, partitions, logId: `log-${partition}` },
    purpose: "survive",
    faults: 1,
    workload: WORKLOAD.name,
    clients: 1,
    callersPerClient: 0,
    operations: 0,
    durationMs: 0,
    network: { delayMeanMs: 0.2, latencyMs: 1, loss: 0, duplication: 0, straggling: 0 },
    events: [],
    brokenLog: undefined,
    deadlineMs: 10_000,
    windowMax: 64,
    sessionLimits: SESSION_LIMITS,
    checkpointEveryBatches: 0,
    truncationMargin: EFFECTIVELY_UNLIMITED,
    actorBytesMax: EFFECTIVELY_UNLIMITED,
    spares: 0,
    sparesFromMs: 0,
    changes: [],
  }
}
