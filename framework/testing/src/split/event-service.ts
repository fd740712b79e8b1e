import type { ReplicaId } from "@lockstep/core"
import {
  decodeEventReply,
  type EventReply,
  EventServer,
  type EventServerOutput,
  type ReplicaProtocol,
  servedEventsOf,
} from "@lockstep/replication"
import { definitionsOf } from "../workloads/workload.ts"
import type { DividingHost } from "./host.ts"

/** The subscribers' name in each partition's network. */
export const SUBSCRIBER = "subscriber"

/** The event servers of one partition's replicas. */
export class SplitEventService {
  onReply: ((from: ReplicaId, reply: EventReply) => void) | undefined
  /** A server is lost together with its protocol instance. */
  readonly #servers = new WeakMap<ReplicaProtocol, EventServer>()

  sendPoll(to: DividingHost, bytes: Uint8Array): void {
    const { network, schedule, scenario, workload } = to.world
    network.send(SUBSCRIBER, to.name, "poll", "datagram", () => {
      const { isUp, protocol } = to.replica
      if (!isUp || protocol === undefined) return
      const server =
        this.#servers.get(protocol) ??
        new EventServer({ ...scenario.place, definitions: definitionsOf(workload) })
      this.#servers.set(protocol, server)
      this.#reply(to, server.handle(bytes, servedEventsOf(protocol.status), schedule.nowMs))
    })
  }

  afterStep(host: DividingHost, protocol: ReplicaProtocol): void {
    const server = this.#servers.get(protocol)
    if (server !== undefined && server.held > 0)
      this.#reply(host, server.poll(servedEventsOf(protocol.status), host.world.schedule.nowMs))
  }

  /** A liar sometimes claims that the group has split as far as it may. */
  #reply({ world, name, machine }: DividingHost, outputs: ReadonlyArray<EventServerOutput>): void {
    for (const honest of outputs.flatMap(({ bytes }) => decodeEventReply(bytes) ?? [])) {
      const { subscription, partition, epoch } = honest
      const claim = { partitions: machine.hosts.length, tags: !machine.plan.tags }
      const lies = machine.isLiar && machine.random.chance(0.3)
      const reply: EventReply = lies ? { _tag: "Moved", subscription, partition, epoch, ...claim } : honest
      world.network.send(name, SUBSCRIBER, "events", "datagram", () => this.onReply?.(name, reply))
    }
  }
}
