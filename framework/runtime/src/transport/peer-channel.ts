import type { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { type Connection, REPLACING_LOG_PREFIX } from "@lockstep/nats"
import type { ReplicationMode } from "@lockstep/replication"
import { Fragmenter, FRAGMENT_BYTES_MAX } from "./fragmenter.ts"
import { directPeerSubject, senderOfPeerSubject, allPeersSubject, peerSubject } from "./subjects.ts"

/** Identifies one replica of one partition. */
interface ReplicaAddress {
  readonly group: GroupName
  readonly partition: Partition
  readonly replica: ReplicaId
}

/**
 * Best-effort messaging between the replicas of a partition over core NATS, broadcast or to a single peer.
 * Any message may be lost.
 */
export class PeerChannel {
  readonly #connection: Connection
  readonly #place: ReplicaAddress
  readonly #token: string
  readonly #fragmenter: Fragmenter
  readonly #stops: ReadonlyArray<() => void>

  constructor(
    connection: Connection,
    place: ReplicaAddress,
    {
      traits: { executes },
      uses,
      logId,
    }: Pick<ReplicationMode, "traits" | "uses"> & { readonly logId: string },
    onMessage: (from: string, bytes: Uint8Array) => void,
  ) {
    // State machine peers exchange only small progress reports and may be Byzantine, so limit the message
    // size.
    this.#fragmenter = new Fragmenter(executes === "all" ? FRAGMENT_BYTES_MAX : undefined)
    this.#connection = connection
    this.#place = place
    const { group, partition, replica } = place
    // A replica that reads no log may still run on the log that a restore has replaced. It must not be heard.
    const isSeparate = !uses.includes("log") && logId.startsWith(REPLACING_LOG_PREFIX)
    this.#token = isSeparate ? `${partition}-${logId}` : String(partition)
    const handleMessage = (subject: string, message: Uint8Array): void => {
      const from = senderOfPeerSubject(subject)
      const bytes = from === replica ? undefined : this.#fragmenter.reassemble(subject, message)
      if (bytes !== undefined) onMessage(from, bytes)
    }
    this.#stops = [
      connection.subscribe(allPeersSubject(group, this.#token), handleMessage),
      connection.subscribe(directPeerSubject(group, this.#token, "*", replica), handleMessage),
    ]
  }

  send(bytes: Uint8Array, to: ReplicaId | undefined): void {
    const { group, replica } = this.#place
    const subject = peerSubject(group, this.#token, replica, to)
    const bytesMax = Math.min(FRAGMENT_BYTES_MAX, this.#connection.payloadBytesMax)
    for (const part of this.#fragmenter.split(bytes, bytesMax)) this.#connection.publish(subject, part)
  }

  close(): void {
    for (const stop of this.#stops) stop()
  }
}

/** Whether a peer subject belongs to the partition, in a restored group or in any other. */
export function isPeerSubjectOf(subject: string, partition: Partition): boolean {
  return subject.split(".")[2]?.split("-")[0] === String(partition)
}
