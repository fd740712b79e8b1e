import type { GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { Connection } from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { Parcels, PART_BYTES_MAX } from "./parcels.ts"
import { directSubject, peer, peersSubject, peerSubject } from "./subjects.ts"

/** Identifies one replica of one partition. */
interface Place {
  readonly group: GroupName
  readonly partition: Partition
  readonly replica: ReplicaId
}

/**
 * Best-effort messaging between the replicas of a partition over core NATS, broadcast or to a single peer.
 * Any message may be lost.
 */
export class PeerLine {
  readonly #connection: Connection
  readonly #place: Place
  readonly #parcels: Parcels
  readonly #stops: ReadonlyArray<() => void>

  constructor(
    connection: Connection,
    place: Place,
    { executes }: ReplicationMode["traits"],
    onMessage: (from: string, bytes: Uint8Array) => void,
  ) {
    // State machine peers exchange only small progress reports and may be Byzantine, so limit the message
    // size.
    this.#parcels = new Parcels(executes === "all" ? PART_BYTES_MAX : undefined)
    this.#connection = connection
    this.#place = place
    const { group, partition, replica } = place
    const hear = (subject: string, message: Uint8Array): void => {
      const from = peer(subject)
      const bytes = from === replica ? undefined : this.#parcels.unpack(subject, message)
      if (bytes !== undefined) onMessage(from, bytes)
    }
    this.#stops = [
      connection.subscribe(peersSubject(group, partition), hear),
      connection.subscribe(directSubject(group, partition, "*", replica), hear),
    ]
  }

  tell(bytes: Uint8Array, to: ReplicaId | undefined): void {
    const { group, partition, replica } = this.#place
    const subject = peerSubject(group, partition, replica, to)
    const bytesMax = Math.min(PART_BYTES_MAX, this.#connection.payloadBytesMax)
    for (const part of this.#parcels.pack(bytes, bytesMax)) this.#connection.publish(subject, part)
  }

  close(): void {
    for (const stop of this.#stops) stop()
  }
}
