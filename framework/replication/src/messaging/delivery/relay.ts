import { Malformed, type ReplicaId } from "@lockstep/core"
import type { ReplicaEvent } from "../../protocol/event.ts"
import type { ChannelInput, ChannelOutput } from "../../protocol/messaging.ts"
import { formatAddress, type PartitionAddress } from "../../outbox/address.ts"
import { readBatch } from "../../outbox/batch.ts"
import type { MessagingEntry } from "../../outbox/entry.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import type { ChannelPort } from "./channel-port.ts"
import { ChannelReceiver } from "./channel-receiver.ts"
import { ChannelSender } from "./channel-sender.ts"
import type { CommitProgress } from "./commit-gate.ts"
import { type ChannelPacket, decodeChannelPacket, encodeChannelPacket } from "./packet.ts"
import { PeerRosters } from "./peer-rosters.ts"

/** The replica as its relay sees it during one poll. */
interface RelayHost extends CommitProgress {
  /** Monotonic time. */
  readonly nowMs: number
  /** The epoch of the own partition's roster. */
  readonly epoch: number
  /** Set if the voters before this one in the own roster make a quorum. Asks for another poll after a delay. */
  readonly wakeSpare?: ((afterMs: number) => void) | undefined
  emit(output: ChannelOutput | { readonly _tag: "Report"; readonly event: ReplicaEvent }): void
  /** Submits an entry to the own outbox. It must not change the outbox before the poll has ended. */
  propose(entry: MessagingEntry): void
}

/**
 * Moves batches between one replica's outbox and the other ends of its channels. A relay reads the outbox, and
 * changes it only by proposing entries. It can be discarded at any time.
 */
export class Relay {
  readonly #outbox: TransactionalOutbox
  readonly #replica: ReplicaId
  readonly #rosters = new PeerRosters()
  readonly #senders = new Map<string, ChannelSender>()
  readonly #receivers = new Map<
    string,
    { readonly from: PartitionAddress; readonly receiver: ChannelReceiver }
  >()

  constructor(outbox: TransactionalOutbox, replica: ReplicaId) {
    this.#outbox = outbox
    this.#replica = replica
  }

  isStalled(to: PartitionAddress): boolean {
    return this.#senders.get(formatAddress(to))?.isStalled === true
  }

  /** Takes an input. Returns false if it is malformed. `poll()` acts on it. */
  handle(input: ChannelInput): boolean {
    if (input._tag === "PeerRosters") {
      this.#rosters.adopt(input.group, input.rosters)
      return true
    }
    const { from, replica } = input
    const packet = decodeChannelPacket(input.bytes)
    if (packet === undefined) return false
    if (!this.#outbox.isReachable(from)) return true
    this.#rosters.noteEpoch(from, packet.epoch)
    if (!this.#rosters.votersOf(from).includes(replica)) return true
    if (packet._tag === "Cursor") this.#senders.get(formatAddress(from))?.handleCursor(replica, packet.cursor)
    else
      try {
        this.#receiverOf(from).handleCopies(replica, packet.batches.map(readBatch))
      } catch (cause) {
        if (cause instanceof Malformed) return false
        throw cause
      }
    return true
  }

  /** Sends and proposes whatever is due. Call it after every input, but only while the replica may vote. */
  poll(host: RelayHost): void {
    const { routes, outbound } = this.#outbox
    for (const { group, partitions } of routes.all)
      if ((group !== routes.own || partitions > 1) && this.#rosters.takeLookup(group, host.nowMs))
        host.emit({ _tag: "LookUpRosters", group })
    for (const channel of outbound.all())
      this.#senderOf(channel.to).poll(channel, this.#portOf(channel.to, host))
    for (const { from, receiver } of this.#receivers.values()) receiver.poll(this.#portOf(from, host))
  }

  #senderOf(to: PartitionAddress): ChannelSender {
    const key = formatAddress(to)
    const sender = this.#senders.get(key) ?? new ChannelSender(this.#outbox, to, this.#replica)
    this.#senders.set(key, sender)
    return sender
  }

  #receiverOf(from: PartitionAddress): ChannelReceiver {
    const key = formatAddress(from)
    const known = this.#receivers.get(key) ?? { from, receiver: new ChannelReceiver(this.#outbox, from) }
    this.#receivers.set(key, known)
    return known.receiver
  }

  #portOf(other: PartitionAddress, host: RelayHost): ChannelPort {
    const { nowMs, position, committed, epoch } = host
    const link = this.#outbox.routes.linkTo(other.group)
    const publish = (packet: ChannelPacket): void => {
      if (link !== undefined) host.emit({ _tag: "Publish", to: other, bytes: encodeChannelPacket(packet) })
    }
    return {
      nowMs,
      position,
      committed,
      peers: link === undefined ? NO_PEERS : { voters: this.#rosters.votersOf(other), quorum: link.quorum },
      wakeSpare: host.wakeSpare,
      publishCopies: (batches) =>
        publish({ _tag: "Copies", epoch, batches: batches.map(({ bytes }) => bytes) }),
      publishCursor: (cursor) => publish({ _tag: "Cursor", epoch, cursor }),
      propose: (entry) => host.propose(entry),
      report: (event) => host.emit({ _tag: "Report", event }),
    }
  }
}

const NO_PEERS: ChannelPort["peers"] = { voters: [], quorum: 1 }
