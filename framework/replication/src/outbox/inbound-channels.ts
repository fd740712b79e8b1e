import type { Digest, ReplicaId } from "@lockstep/core"
import { type Codec, hexDigest, list, pair, replica, struct, text } from "@lockstep/core/codec"
import { addressCodec, formatAddress, type PartitionAddress } from "./address.ts"
import {
  CHANNEL_START,
  type ChannelPosition,
  continuesCursor,
  type MessageBatch,
  positionCodec,
} from "./batch.ts"
import type { RowStore, RowTable } from "./row-store.ts"

/** The receiver's end of a channel. */
interface InboundChannel {
  readonly from: PartitionAddress
  /** The last batch whose messages the partition has accepted. */
  readonly cursor: ChannelPosition
}

/** The copies of one batch that voters have appended to the log. */
interface CopyCount {
  readonly key: string
  /** Each voter's latest copy, sorted by voter. */
  readonly copies: ReadonlyArray<readonly [voter: ReplicaId, hash: Digest]>
}

/** One voter's copy of a batch, from the log. */
interface LoggedCopy {
  readonly from: PartitionAddress
  readonly voter: ReplicaId
  readonly batch: MessageBatch
}

/** The cursors of the channels that end at a partition, and the copies of the batches that come next. */
export class InboundChannels {
  /** Tells the relay that a cursor has moved. */
  onChange: ((from: PartitionAddress) => void) | undefined
  readonly #channels: RowTable<string, InboundChannel>
  readonly #counts: RowTable<string, CopyCount>

  constructor(store: RowStore) {
    this.#channels = store.named("c", channelCodec, {
      added: ({ from }) => this.onChange?.(from),
      removed: () => undefined,
    })
    this.#counts = store.named("n", countCodec)
  }

  all(): Iterable<InboundChannel> {
    return this.#channels.values()
  }

  cursorOf(from: PartitionAddress): ChannelPosition {
    return this.#channels.get(formatAddress(from))?.cursor ?? CHANNEL_START
  }

  /** Counts a copy. Returns true if the batch continues the cursor, and `quorum` voters have appended it. */
  count(
    { from, voter, batch }: LoggedCopy,
    rules: { readonly quorum: number; readonly windowBatches: number },
  ): boolean {
    const cursor = this.cursorOf(from)
    if (batch.number <= cursor.number || batch.number > cursor.number + rules.windowBatches) return false
    if (rules.quorum === 1) return continuesCursor(batch, cursor)
    const key = countKeyOf(from, batch.number)
    const others = this.#counts.get(key)?.copies.filter(([other]) => other !== voter) ?? []
    const copies = [...others, [voter, batch.hash] as const].toSorted(([a], [b]) => (a < b ? -1 : 1))
    this.#counts.set(key, { key, copies })
    const equal = copies.filter(([, hash]) => hash === batch.hash).length
    return equal >= rules.quorum && continuesCursor(batch, cursor)
  }

  moveCursor(from: PartitionAddress, { number, hash, timeUs }: ChannelPosition): void {
    this.#channels.set(formatAddress(from), { from, cursor: { number, hash, timeUs } })
    this.#counts.delete(countKeyOf(from, number))
  }

  /** Forgets all copies that have not reached a quorum. */
  clearCounts(): void {
    for (const { key } of this.#counts.unordered()) this.#counts.delete(key)
  }
}

function countKeyOf(from: PartitionAddress, number: number): string {
  return `${formatAddress(from)}/${number}`
}

const channelCodec: Codec<InboundChannel> = struct({ from: addressCodec, cursor: positionCodec })

const countCodec: Codec<CopyCount> = struct({ key: text, copies: list(pair(replica, hexDigest)) })
