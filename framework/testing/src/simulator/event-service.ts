import type { ReplicaId } from "@lockstep/core"
import {
  decodeEventReply,
  type EventReply,
  EventServer,
  type EventServerOutput,
  type ReplicaProtocol,
  servedEventsOf,
} from "@lockstep/replication"
import type { PartitionPlace, Scenario } from "../scenario/scenario.ts"
import { definitionsOf } from "../workloads/workload.ts"
import type { World } from "./world.ts"

/** The subscriber's name in each partition's network. */
export const SUBSCRIBER = "subscriber"

interface ServingPartition {
  readonly world: World<Scenario & { readonly place: PartitionPlace }>
}

/** Returns the reply that the replica with this index sends in place of its honest one, if any. */
type Distortion = (index: number, honest: EventReply) => EventReply | undefined

/** The event servers of one partition's replicas, and their connection to one subscriber. */
export class EventService {
  onReply: ((from: ReplicaId, reply: EventReply) => void) | undefined
  onStep: ((index: number, protocol: ReplicaProtocol) => void) | undefined
  readonly #own: ServingPartition
  readonly #distort: Distortion
  /** A server is lost together with its protocol instance. */
  readonly #servers = new WeakMap<ReplicaProtocol, EventServer>()

  constructor(own: ServingPartition, distort: Distortion) {
    this.#own = own
    this.#distort = distort
  }

  sendPoll(to: ReplicaId, bytes: Uint8Array): void {
    const { network, replicas, schedule, scenario, workload } = this.#own.world
    network.send(SUBSCRIBER, to, "poll", "datagram", () => {
      const index = replicas.findIndex(({ replica }) => replica === to)
      const protocol = replicas[index]?.isUp === true ? replicas[index].protocol : undefined
      if (protocol === undefined) return
      const server =
        this.#servers.get(protocol) ??
        new EventServer({ ...scenario.place, definitions: definitionsOf(workload) })
      this.#servers.set(protocol, server)
      this.#reply(to, index, server.handle(bytes, servedEventsOf(protocol.status), schedule.nowMs))
    })
  }

  afterStep(replica: ReplicaId, index: number, protocol: ReplicaProtocol): void {
    this.onStep?.(index, protocol)
    const server = this.#servers.get(protocol)
    if (server !== undefined && server.held > 0)
      this.#reply(
        replica,
        index,
        server.poll(servedEventsOf(protocol.status), this.#own.world.schedule.nowMs),
      )
  }

  #reply(from: ReplicaId, index: number, outputs: ReadonlyArray<EventServerOutput>): void {
    for (const { bytes } of outputs) {
      const honest = decodeEventReply(bytes)
      const reply = honest && this.#distort(index, honest)
      if (reply !== undefined)
        this.#own.world.network.send(from, SUBSCRIBER, "events", "datagram", () =>
          this.onReply?.(from, reply),
        )
    }
  }
}
