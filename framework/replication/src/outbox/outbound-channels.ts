import { digest, invariant, type ReplicaId } from "@lockstep/core"
import { bytes, type Codec, list, mapCodec, pair, replica, struct, text, varint } from "@lockstep/core/codec"
import { addressCodec, formatAddress, type PartitionAddress } from "./address.ts"
import {
  BATCH_BYTES_MAX,
  type ChannelPosition,
  createBatch,
  type MessageBatch,
  positionCodec,
  readBatch,
} from "./batch.ts"
import { type Message, sizeOfMessage } from "./message.ts"
import type { Backlog } from "./backlog.ts"
import type { Charge } from "./class-sizes.ts"
import type { RowStore, RowTable } from "./row-store.ts"

/** The sender's end of a channel. It keeps the batches after `trimmed`, up to `last`. */
export interface OutboundChannel {
  readonly to: PartitionAddress
  readonly trimmed: ChannelPosition
  readonly last: ChannelPosition
  /** The highest `Ack` of each voter that is ahead of `trimmed`, sorted by voter. */
  readonly acks: ReadonlyArray<readonly [voter: ReplicaId, number: number]>
}

interface KeptBatch {
  readonly batch: MessageBatch
  readonly charges: ReadonlyArray<Charge>
}

/** The batches that a partition has sent, or will send, and that their receivers have not acknowledged. */
export class OutboundChannels {
  /** Tells the relay that a channel has changed. */
  onChange: ((to: PartitionAddress) => void) | undefined
  readonly #logId: string
  readonly #backlog: Backlog
  readonly #channels: RowTable<string, OutboundChannel>
  readonly #batches: RowTable<string, KeptBatch>
  /** The messages of the current entry, by the address of their receivers. */
  readonly #unsealed = new Map<string, { readonly to: PartitionAddress; readonly messages: Array<Message> }>()

  constructor(store: RowStore, backlog: Backlog, logId: string) {
    this.#logId = logId
    this.#channels = store.named("o", channelCodec, {
      added: ({ to }) => this.onChange?.(to),
      removed: () => undefined,
    })
    this.#backlog = backlog
    const count = ({ charges }: KeptBatch, sign: number): void => {
      for (const [type, size] of charges) backlog.count("stuck", type, size, sign)
    }
    this.#batches = store.named("b", keptBatchCodec, {
      added: (kept) => count(kept, 1),
      removed: (kept) => count(kept, -1),
    })
  }

  all(): Iterable<OutboundChannel> {
    return this.#channels.values()
  }

  get(to: PartitionAddress): OutboundChannel | undefined {
    return this.#channels.get(formatAddress(to))
  }

  batch(to: PartitionAddress, number: number): MessageBatch | undefined {
    return this.#batches.get(batchKeyOf(to, number))?.batch
  }

  push(to: PartitionAddress, message: Message): void {
    this.#backlog.reserve("stuck", message.senderType, sizeOfMessage(message))
    const key = formatAddress(to)
    const unsealed = this.#unsealed.get(key)
    if (unsealed === undefined) this.#unsealed.set(key, { to, messages: [message] })
    else unsealed.messages.push(message)
  }

  /** Turns the messages of the current entry into batches. */
  seal(nowMs: number): void {
    if (this.#unsealed.size === 0) return
    for (const [key, { to, messages }] of this.#unsealed) {
      const channel = this.#channels.get(key) ?? this.#open(to)
      let { last } = channel
      for (const part of splitBySize(messages)) {
        const batch = createBatch(last, nowMs, part.messages)
        for (const [type, size] of part.charges) this.#backlog.reserve("stuck", type, -size)
        this.#batches.set(batchKeyOf(to, batch.number), { batch, charges: [...part.charges] })
        last = positionOf(batch)
      }
      this.#channels.set(key, { ...channel, last })
    }
    this.#unsealed.clear()
  }

  /** Records a voter's `Ack`, and trims the batches that `quorum` voters have acknowledged. */
  acknowledge(
    to: PartitionAddress,
    ack: { readonly voter: ReplicaId; readonly number: number },
    quorum: number,
  ): void {
    const channel = this.get(to)
    const { voter, number } = ack
    if (channel === undefined || number > channel.last.number || number <= ackOf(channel, voter)) return
    const acks = [...channel.acks.filter(([other]) => other !== voter), [voter, number] as const]
    const agreed = acks.map(([, each]) => each).toSorted((a, b) => b - a)[quorum - 1] ?? 0
    let { trimmed } = channel
    while (trimmed.number < agreed) {
      const batch = this.batch(to, trimmed.number + 1)
      invariant(batch !== undefined, "a channel keeps every batch after the trimmed ones")
      this.#batches.delete(batchKeyOf(to, batch.number))
      trimmed = positionOf(batch)
    }
    const ahead = acks.filter(([, each]) => each > trimmed.number).toSorted(([a], [b]) => (a < b ? -1 : 1))
    this.#channels.set(formatAddress(to), { ...channel, trimmed, acks: ahead })
  }

  /** Forgets the acknowledgements that have not reached a quorum. */
  clearAcks(): void {
    for (const channel of this.#channels.values())
      if (channel.acks.length > 0) this.#channels.set(formatAddress(channel.to), { ...channel, acks: [] })
  }

  /** The chain starts from the log's id, so a recreated group cannot repeat the hashes of its predecessor. */
  #open(to: PartitionAddress): OutboundChannel {
    const start = { number: 0, hash: digest(`${this.#logId}\0${formatAddress(to)}`), timeUs: 0 }
    return { to, trimmed: start, last: start, acks: [] }
  }
}

/** Returns the number up to which the log holds a voter's acknowledgement, or needs none. */
export function ackOf({ acks, trimmed }: OutboundChannel, voter: ReplicaId): number {
  return acks.find(([other]) => other === voter)?.[1] ?? trimmed.number
}

function batchKeyOf(to: PartitionAddress, number: number): string {
  return `${formatAddress(to)}/${number}`
}

function positionOf({ number, hash, timeUs }: ChannelPosition): ChannelPosition {
  return { number, hash, timeUs }
}

interface BatchPart {
  readonly messages: Array<Message>
  readonly charges: Map<string, number>
  bytes: number
}

function splitBySize(messages: ReadonlyArray<Message>): ReadonlyArray<BatchPart> {
  const parts: Array<BatchPart> = []
  let part: BatchPart | undefined
  for (const message of messages) {
    const size = sizeOfMessage(message)
    if (part === undefined || part.bytes + size > BATCH_BYTES_MAX)
      parts.push((part = { messages: [], charges: new Map(), bytes: 0 }))
    part.messages.push(message)
    part.charges.set(message.senderType, (part.charges.get(message.senderType) ?? 0) + size)
    part.bytes += size
  }
  return parts
}

const channelCodec: Codec<OutboundChannel> = struct({
  to: addressCodec,
  trimmed: positionCodec,
  last: positionCodec,
  acks: list(pair(replica, varint)),
})

const keptBatchCodec: Codec<KeptBatch> = struct({
  batch: mapCodec(bytes, { toWire: (batch: MessageBatch) => batch.bytes, fromWire: readBatch }),
  charges: list(pair(text, varint)),
})
