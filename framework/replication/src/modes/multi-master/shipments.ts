import type { ReplicaId } from "@lockstep/core"
import type { Dot, VersionVector } from "../../crdt/version.ts"
import type { ShipmentObservation, ShipmentObserver } from "../../protocol/shipment.ts"

/** Records that are watched at a time, at most: peers may be cut off for long. */
const WATCHED_MAX = 1024

/** A record, and the peers that are not known to have it. */
interface Shipment {
  readonly dot: Dot
  readonly lacking: Map<ReplicaId, ShipmentObservation>
}

/** Records of traced commands on their way to the other replicas, for whoever watches. Where nothing is traced, there is nothing here. */
export class Shipments {
  readonly #observer: ShipmentObserver | undefined
  #peers: ReadonlyArray<ReplicaId>
  #shipments: Array<Shipment> = []

  constructor(observer: ShipmentObserver | undefined, peers: ReadonlyArray<ReplicaId>) {
    this.#observer = observer
    this.#peers = peers
  }

  /** The roster has changed: removed peers are no longer waited for. */
  follow(peers: ReadonlyArray<ReplicaId>): void {
    this.#peers = peers
    for (const { lacking } of this.#shipments)
      for (const [peer, observation] of lacking) {
        if (peers.includes(peer)) continue
        observation.end("removed")
        lacking.delete(peer)
      }
  }

  /** This replica has made a record. */
  recorded(dot: Dot, record: Parameters<ShipmentObserver["recorded"]>[0]): void {
    if (record.traces.length === 0 || this.#shipments.length >= WATCHED_MAX) return
    const observation = this.#observer?.recorded(record)
    if (observation === undefined) return
    const lacking = new Map(this.#peers.map((peer) => [peer, observation.shipped(peer)]))
    this.#shipments.push({ dot, lacking })
  }

  /** The peer has this on its disk. */
  held(peer: ReplicaId, seen: VersionVector): void {
    if (this.#shipments.length === 0) return
    for (const { dot, lacking } of this.#shipments) {
      if (!seen.has(dot)) continue
      lacking.get(peer)?.end("held")
      lacking.delete(peer)
    }
    this.#shipments = this.#shipments.filter(({ lacking }) => lacking.size > 0)
  }
}
