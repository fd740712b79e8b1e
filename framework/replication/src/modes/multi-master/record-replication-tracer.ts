import type { ReplicaId } from "@lockstep/core"
import type { Dot, VersionVector } from "../../crdt/version.ts"
import type {
  RecordDeliveryObserver,
  BackupReplicationObserver,
} from "../../protocol/replication-observer.ts"

/** Maximum number of records traced at once. Needed because a peer may be unreachable for a long time. */
const TRACED_RECORDS_MAX = 1024

/** A traced record, and the peers that have not yet confirmed it. */
interface Shipment {
  readonly dot: Dot
  readonly lacking: Map<ReplicaId, RecordDeliveryObserver>
}

/**
 * Reports to the tracing observer how the records of traced commands propagate to each peer. Holds no state
 * if tracing is off.
 */
export class RecordReplicationTracer {
  readonly #observer: BackupReplicationObserver | undefined
  #peers: ReadonlyArray<ReplicaId>
  #shipments: Array<Shipment> = []

  constructor(observer: BackupReplicationObserver | undefined, peers: ReadonlyArray<ReplicaId>) {
    this.#observer = observer
    this.#peers = peers
  }

  /**
   * Replaces the list of peers after a roster change, and ends the open tracing spans for replication to the
   * removed peers.
   */
  updatePeers(peers: ReadonlyArray<ReplicaId>): void {
    this.#peers = peers
    for (const { lacking } of this.#shipments)
      for (const [peer, observation] of lacking) {
        if (peers.includes(peer)) continue
        observation.end("removed")
        lacking.delete(peer)
      }
  }

  /** Starts tracing a record that this replica created. */
  recorded(dot: Dot, record: Parameters<BackupReplicationObserver["recorded"]>[0]): void {
    if (record.traces.length === 0 || this.#shipments.length >= TRACED_RECORDS_MAX) return
    const observation = this.#observer?.recorded(record)
    if (observation === undefined) return
    const lacking = new Map(this.#peers.map((peer) => [peer, observation.shipped(peer)]))
    this.#shipments.push({ dot, lacking })
  }

  /**
   * Ends the tracing span for the replication of each record that `peer` has now persisted, according to the
   * version vector `seen`.
   */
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
