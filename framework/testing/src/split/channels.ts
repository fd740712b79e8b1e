import type { ChannelOutput } from "@lockstep/replication"
import { SimulatedNetwork } from "../cluster/network.ts"
import { Random } from "../scheduler/random.ts"
import type { World } from "../simulator/world.ts"
import type { SimulatedGroup } from "./group.ts"
import type { DividingHost } from "./host.ts"
import type { SimulatedPartition } from "./partition.ts"

const OUTSIDE = "channels"

/** Carries packets between the partitions of groups that split. A lookup finds only the published partitions. */
export class SplitChannels {
  readonly #world: World
  readonly #network: SimulatedNetwork

  constructor(world: World) {
    const { schedule, scenario } = (this.#world = world)
    this.#network = new SimulatedNetwork(schedule, new Random(`channels ${scenario.seed}`), scenario.network)
  }

  carryOut(from: DividingHost, output: ChannelOutput, groups: ReadonlyArray<SimulatedGroup>): void {
    const { network, scenario } = from.world
    const name = output._tag === "Publish" ? output.to.group : output.group
    const group = groups.find((one) => one.name === name)
    if (group === undefined || network.isCut(from.name, "log")) return
    if (output._tag === "LookUpRosters")
      return network.send("log", from.name, "rosters", "connection", () => {
        const worlds = group.partitions.slice(0, group.readPublished()).map(({ world }) => world)
        const rosters = worlds.map(({ operator }) => operator.readCopy().roster)
        if (worlds.every(({ log }) => !log.isUnavailable))
          from.replica.handleChannelInput({ _tag: "PeerRosters", group: name, rosters })
      })
    const to = group.partitions[output.to.partition]
    const sender = { group: scenario.place.group, partition: scenario.place.partition }
    const input = { _tag: "Channel", from: sender, replica: from.name, bytes: output.bytes } as const
    for (const replica of to?.world.replicas ?? [])
      if (to !== undefined && !replica.isRetired)
        this.#network.send(OUTSIDE, to.name, "packet", "datagram", () => {
          if (!to.world.network.isCut("log", replica.replica)) replica.handleChannelInput(input)
        })
  }

  /** Drops the packets to a partition for some time. */
  cutOff({ name }: SimulatedPartition, durationMs: number): void {
    this.#world.count("unreachable")
    this.#network.cut(OUTSIDE, name)
    this.#world.schedule.after(durationMs, "reachable", () => this.#network.restore(OUTSIDE, name))
  }

  heal(): void {
    this.#network.heal()
  }
}
