import {
  type ChannelPosition,
  type CheckpointChanges,
  decodeChannelPacket,
  decodeMessagingEntry,
  itemsOf,
  type MessagingView,
  readBatch,
  type ReplicaOutput,
} from "@lockstep/replication"
import { type ChannelEnd, channelNameOf } from "./channel-end.ts"
import { type ChannelMonitor, FAR_AHEAD_NUMBER } from "./channel-monitor.ts"

/** Shows the steps of one protocol instance, whose state is right, to the monitor of all channels. */
export class ReplicaMonitor {
  readonly #own: ChannelEnd
  readonly #monitor: ChannelMonitor
  readonly #cursors = new Map<string, ChannelPosition>()
  /** The log position at which each outgoing batch and each cursor first appeared. */
  readonly #sinceSeq = new Map<string, number>()

  constructor(own: ChannelEnd, monitor: ChannelMonitor) {
    this.#own = own
    this.#monitor = monitor
  }

  checkState({ outbox, position: seq }: MessagingView): void {
    const { address } = this.#own
    for (const { to, trimmed, last } of outbox.outbound.all()) {
      const channel = channelNameOf(address, to)
      this.#monitor.checkAcknowledged(channel, trimmed)
      for (let number = last.number; number > 0 && !this.#sinceSeq.has(`${channel} ${number}`); number--)
        this.#sinceSeq.set(`${channel} ${number}`, seq)
    }
    for (const { from, cursor } of outbox.inbound.all()) {
      const channel = channelNameOf(from, address)
      const before = this.#cursors.get(channel)
      if (before?.hash === cursor.hash) continue
      this.#cursors.set(channel, cursor)
      if (!this.#sinceSeq.has(cursor.hash)) this.#sinceSeq.set(cursor.hash, seq)
      this.#monitor.checkMove({ receiver: this.#own, channel, seq }, before, cursor)
    }
  }

  checkOutput(output: ReplicaOutput, view: MessagingView): void {
    if (output._tag === "Publish") return this.#checkPacket(output, view)
    if (output._tag === "Persist") return this.#checkRows(output.changes)
    const entry = output._tag === "Append" ? decodeMessagingEntry(output.bytes) : undefined
    for (const { to, number } of itemsOf(entry).filter((item) => item._tag === "Ack")) {
      const batch = view.outbox.outbound.batch(to, number)
      if (batch !== undefined) this.#monitor.checkAcknowledged(channelNameOf(this.#own.address, to), batch)
    }
  }

  #checkPacket({ to, bytes }: ReplicaOutput & { readonly _tag: "Publish" }, view: MessagingView): void {
    const { address } = this.#own
    const packet = decodeChannelPacket(bytes)
    if (packet?._tag === "Cursor") {
      const channel = channelNameOf(to, address)
      this.#checkCommitted(packet.cursor.hash, `${channel}: cursor ${packet.cursor.number}`, view)
      this.#monitor.noteCursorPublished(channel, packet.cursor)
    } else
      for (const batch of packet?.batches.map(readBatch) ?? []) {
        const channel = channelNameOf(address, to)
        this.#checkCommitted(`${channel} ${batch.number}`, `${channel}: batch ${batch.number}`, view)
        this.#monitor.notePublished(channel, batch, view.outbox.settings.limits.windowBatches)
      }
  }

  #checkCommitted(key: string, subject: string, { committed = 0 }: MessagingView): void {
    const seq = this.#sinceSeq.get(key) ?? 0
    if (seq > committed)
      this.#monitor.report(
        "nothing leaves before its entry is committed",
        `${subject} of entry ${seq} left at ${committed}`,
      )
  }

  #checkRows({ rows, seq }: CheckpointChanges): void {
    for (const [id] of rows)
      if (id.endsWith(`/${FAR_AHEAD_NUMBER}`))
        this.#monitor.report(
          "a copy beyond the window leaves no trace",
          `checkpoint ${seq} has the row ${JSON.stringify(id)}`,
        )
  }
}
