import type { GroupName, ReplicaId } from "@lockstep/core"
import { type ChannelOutput, formatAddress } from "@lockstep/replication"
import { SimulatedNetwork } from "../../../cluster/network.ts"
import type { SimulatedReplica } from "../../../cluster/replica.ts"
import { Random } from "../../../scheduler/random.ts"
import type { World } from "../../../simulator/world.ts"
import type { ChannelEnd } from "./channel-end.ts"

/**
 * Carries packets between partitions, and answers lookups of rosters. A replica that is cut off from its log
 * is also cut off from the other partitions, because both use the same NATS connection.
 */
export class ChannelNetwork {
  readonly ends: Array<ChannelEnd> = []
  readonly #network: SimulatedNetwork

  constructor({ schedule, scenario }: World) {
    this.#network = new SimulatedNetwork(schedule, new Random(`channels ${scenario.seed}`), scenario.network)
  }

  carryOut(from: ChannelEnd, replica: SimulatedReplica, output: ChannelOutput): void {
    if (output._tag === "LookUpRosters") return this.#lookUp(from, replica, output.group)
    const { group, partition } = output.to
    const to = this.ends.find(({ address }) => address.group === group && address.partition === partition)
    if (to !== undefined) this.publish(from, replica.replica, to, () => output.bytes)
  }

  /** Sends a packet to every replica of `to`. `bytesFor` is called for each of them. */
  publish(from: ChannelEnd, replica: ReplicaId, to: ChannelEnd, bytesFor: () => Uint8Array): void {
    if (from.world.network.isCut(replica, "log")) return
    for (const receiver of to.world.replicas) {
      const input = { _tag: "Channel", from: from.address, replica, bytes: bytesFor() } as const
      this.#network.send(OUTSIDE, formatAddress(to.address), "packet", "datagram", () => {
        if (!to.world.network.isCut("log", receiver.replica)) receiver.handleChannelInput(input)
      })
    }
  }

  /** Drops the packets to a partition for some time. */
  cutOff({ address, world }: ChannelEnd, durationMs: number): void {
    this.#network.cut(OUTSIDE, formatAddress(address))
    world.schedule.after(durationMs, "reachable", () =>
      this.#network.restore(OUTSIDE, formatAddress(address)),
    )
  }

  heal(): void {
    this.#network.heal()
  }

  #lookUp(from: ChannelEnd, replica: SimulatedReplica, group: GroupName): void {
    from.world.network.send("log", replica.replica, "rosters", "connection", () => {
      const worlds = this.ends.filter(({ address }) => address.group === group).map(({ world }) => world)
      if (worlds.some(({ log }) => log.isUnavailable)) return
      const rosters = worlds.map(({ operator }) => operator.copy)
      from.believedRosters.set(`${replica.replica} ${group}`, rosters)
      replica.handleChannelInput({ _tag: "PeerRosters", group, rosters })
    })
  }
}

const OUTSIDE = "channels"
