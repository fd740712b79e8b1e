import type { ReplicaId, Roster } from "@lockstep/core"
import {
  decodeMessagingEntry,
  type PartitionAddress,
  type ReplicaOutput,
  type ReplicaStatus,
} from "@lockstep/replication"
import type { SimulatedReplicaHooks } from "../../../cluster/replica-environment.ts"
import type { Random } from "../../../scheduler/random.ts"
import type { World } from "../../../simulator/world.ts"
import { StateMachineRun } from "../run.ts"
import type { ChannelEnd, PartitionView } from "./channel-end.ts"
import { ChannelLiars } from "./channel-liars.ts"
import type { ChannelMonitor } from "./channel-monitor.ts"
import type { ChannelNetwork } from "./channel-network.ts"
import { EventService } from "../../../simulator/event-service.ts"
import { ReplicaMonitor } from "./replica-monitor.ts"
import type { PartitionScenario } from "./scenario.ts"

/** The parts that all partitions of a run share. */
export interface Surroundings {
  readonly channels: ChannelNetwork
  readonly monitor: ChannelMonitor
}

/** A state machine partition with all of its usual faults, whose replicas also use channels and lie about them. */
export class LinkedPartition extends StateMachineRun implements ChannelEnd {
  override readonly world: World<PartitionScenario>
  readonly address: PartitionAddress
  readonly believedRosters = new Map<string, ReadonlyArray<Roster>>()
  readonly surroundings: Surroundings
  readonly channelLiars: ChannelLiars
  readonly eventService: EventService

  constructor(world: World<PartitionScenario>, random: Random, surroundings: Surroundings) {
    super(world, random)
    const { group, partition } = world.scenario.place
    this.world = world
    this.address = { group, partition }
    this.surroundings = surroundings
    this.channelLiars = new ChannelLiars(this, surroundings.channels, surroundings.monitor)
    this.eventService = new EventService(this, (index, honest) =>
      this.channelLiars.withholds(index) ? undefined : this.channelLiars.distortEvents(index, honest),
    )
    surroundings.channels.ends.push(this)
  }

  view(): PartitionView | undefined {
    let best: ReplicaStatus | undefined
    for (const [index, { protocol }] of this.world.replicas.entries()) {
      const status = this.hasRightState(index) ? protocol?.status : undefined
      const isCurrent = status?.caughtUp === true && status.build?.executes !== false
      if (isCurrent && status.applied > (best?.applied ?? -1)) best = status
    }
    return best?.messaging && { ...best.messaging(), applied: best.applied }
  }

  override hooksFor(name: ReplicaId, index: number): SimulatedReplicaHooks {
    const hooks = super.hooksFor(name, index)
    const { channels, monitor } = this.surroundings
    let own: ReplicaMonitor | undefined
    return {
      ...hooks,
      onStart: (header) => {
        own = this.hasRightState(index) ? new ReplicaMonitor(this, monitor) : undefined
        return hooks.onStart(header)
      },
      step: (protocol, input, now) => {
        const outputs = hooks.step(protocol, input, now)
        this.eventService.afterStep(name, index, protocol)
        const isNews = input._tag === "Entries" || outputs.some(({ _tag }) => MONITORED.has(_tag))
        const view = isNews ? protocol.status.messaging?.() : undefined
        if (view === undefined) return outputs
        own?.checkState(view)
        for (const output of outputs) own?.checkOutput(output, view)
        if (!this.isLiar(index)) return outputs
        // A corrupt state may keep a recurring timer for ever. Its ticks are lies, and end with the other lies.
        const mayTick = this.channelLiars.mayAppend || this.hasRightState(index)
        return outputs
          .filter((output) => !isAboutChannels(output) || !this.channelLiars.withholds(index))
          .filter((output) => mayTick || !isTick(output))
      },
      toChannels: (output) => {
        const replica = this.world.replicas[index]
        if (replica !== undefined) channels.carryOut(this, replica, output)
      },
    }
  }

  override schedule(): void {
    super.schedule()
    this.channelLiars.start()
  }

  /** If the liars reform, the partition depends on them from now on, so their earlier lies must not count. */
  override heal(): void {
    super.heal()
    const { scenario, replicas } = this.world
    if (!scenario.liarsReform) return
    this.world.count("liars reform, and correct voters fail")
    for (const replica of replicas.filter((_, i) => !this.isLiar(i)).slice(0, scenario.liars.length)) {
      replica.crash()
      replica.isRetired = true
    }
  }

  /** A liar that only falsifies its outputs still computes the right state. */
  protected hasRightState(index: number): boolean {
    return this.world.scenario.liars.every(({ replica, damageRate }) => replica !== index || damageRate === 0)
  }
}

const MONITORED: ReadonlySet<ReplicaOutput["_tag"]> = new Set(["Publish", "Append", "Persist"])

function isAboutChannels(output: ReplicaOutput): boolean {
  if (output._tag !== "Append") return output._tag === "Publish"
  return decodeMessagingEntry(output.bytes) !== undefined
}

function isTick(output: ReplicaOutput): boolean {
  return output._tag === "Append" && decodeMessagingEntry(output.bytes)?._tag === "Tick"
}
