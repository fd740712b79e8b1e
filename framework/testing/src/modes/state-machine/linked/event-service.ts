import type { ReplicaId } from "@lockstep/core"
import {
  decodeEventReply,
  type EventReply,
  EventServer,
  type EventServerOutput,
  type ReplicaProtocol,
  servedEventsOf,
} from "@lockstep/replication"
import { definitionsOf } from "../../../workloads/workload.ts"
import type { ChannelEnd } from "./channel-end.ts"
import type { ChannelLiars } from "./channel-liars.ts"

/** The subscriber's name in each partition's network. */
export const SUBSCRIBER = "subscriber"

/** The event servers of one partition's replicas, and their connection to one subscriber. */
export class EventService {
  onReply: ((from: ReplicaId, reply: EventReply) => void) | undefined
  onStep: ((index: number, protocol: ReplicaProtocol) => void) | undefined
  readonly #own: ChannelEnd
  readonly #liars: ChannelLiars
  /** A server is lost together with its protocol instance. */
  readonly #servers = new WeakMap<ReplicaProtocol, EventServer>()

  constructor(own: ChannelEnd, liars: ChannelLiars) {
    this.#own = own
    this.#liars = liars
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
      if (honest === undefined || this.#liars.withholds(index)) continue
      const reply = this.#liars.distortEvents(index, honest)
      this.#own.world.network.send(from, SUBSCRIBER, "events", "datagram", () => this.onReply?.(from, reply))
    }
  }
}
