import {
  type GroupName,
  type MessageSigner,
  type MessageVerifier,
  Partition,
  type ReplicaId,
} from "@lockstep/core"
import {
  type Connection,
  type GroupDescriptor,
  logIdentityOf,
  messageSignerForLog,
  signatureVerifierForLog,
} from "@lockstep/nats"
import type { ChannelInput, PartitionAddress } from "@lockstep/replication"
import { GroupLookups } from "./group-lookups.ts"
import { channelSubject } from "./subjects.ts"

/** A replica at the other end of a channel. */
interface Peer {
  readonly from: PartitionAddress
  readonly replica: ReplicaId
  /** Undefined in an unsigned group. */
  readonly verifier: MessageVerifier | undefined
}

/**
 * Carries one replica's packets to and from the replicas of other partitions, over core NATS. In a signed group,
 * a packet counts only if its sender has signed it for its current log, under the receiver's own authority.
 */
export class ChannelTransport {
  readonly #connection: Connection
  readonly #group: GroupDescriptor
  readonly #place: PartitionAddress & { readonly replica: ReplicaId }
  readonly #onInput: (input: ChannelInput) => void
  readonly #signer: MessageSigner | undefined
  /** For each group that has been looked up, a verifier per partition. */
  readonly #verifiers = new Map<
    string,
    { readonly group: GroupName; readonly all: ReadonlyArray<Peer["verifier"]> }
  >()
  readonly #unsubscribe: () => void
  #isClosed = false

  constructor(
    connection: Connection,
    group: GroupDescriptor,
    place: PartitionAddress & { readonly replica: ReplicaId },
    onInput: (input: ChannelInput) => void,
  ) {
    this.#connection = connection
    this.#group = group
    this.#place = place
    this.#onInput = onInput
    this.#signer = messageSignerForLog(connection.key, logIdentityOf(group, place.partition))
    const all = channelSubject(place, { group: "*", partition: "*", replica: "*" })
    const lookups = GroupLookups.of(connection)
    this.#unsubscribe = connection.subscribe(all, (subject, signed) => {
      const peer = this.#peerOf(subject)
      if (peer === undefined) return
      const { from, replica, verifier } = peer
      const bytes = verifier?.verifyPacket(subject, replica, signed) ?? signed
      const input = { _tag: "Channel", from, replica, bytes } as const
      const rereading = lookups.noteSender(from)
      if (rereading === undefined) onInput(input)
      else void rereading.then(() => (this.#isClosed ? undefined : onInput(input)))
    })
  }

  publish(to: PartitionAddress, bytes: Uint8Array): void {
    const subject = channelSubject(to, this.#place)
    this.#connection.publishUnlessCongested(subject, this.#signer?.signPacket(subject, bytes) ?? bytes)
  }

  /** Reads a group's rosters in the background. The protocol asks again if the lookup fails. */
  lookUpRosters(group: GroupName): void {
    if (!this.#isClosed) GroupLookups.of(this.#connection).lookUp(group, this.#adopt)
  }

  close(): void {
    this.#isClosed = true
    GroupLookups.of(this.#connection).remove(this.#adopt)
    this.#unsubscribe()
  }

  readonly #adopt = ({ group, logIds, rosters }: GroupDescriptor): void => {
    const { authority } = this.#group
    const all = logIds.map((logId) =>
      signatureVerifierForLog({ logId, ...(authority !== undefined && { authority }) }),
    )
    this.#verifiers.set(group, { group, all })
    this.#onInput({ _tag: "PeerRosters", group, rosters })
  }

  /** Returns undefined for a sender whose group or partition is unknown. */
  #peerOf(subject: string): Peer | undefined {
    const [, , , group = "", partition, replica] = subject.split(".")
    const [known, index] = [this.#verifiers.get(group), Number(partition)]
    if (known === undefined || !Number.isInteger(index) || index < 0 || index >= known.all.length)
      return undefined
    const from = { group: known.group, partition: Partition(index) }
    return { from, replica: replica as ReplicaId, verifier: known.all[index] } // the protocol compares it with the roster
  }
}
