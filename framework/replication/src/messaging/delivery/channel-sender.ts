import type { ReplicaId } from "@lockstep/core"
import { formatAddress, type PartitionAddress } from "../../outbox/address.ts"
import {
  type ChannelPosition,
  isSamePosition,
  type MessageBatch,
  PACKET_BYTES_MAX,
  WINDOW_BYTES_MAX,
} from "../../outbox/batch.ts"
import type { MessagingItem } from "../../outbox/entry.ts"
import { ackOf, type OutboundChannel } from "../../outbox/outbound-channels.ts"
import type { TransactionalOutbox } from "../../outbox/outbox.ts"
import { type ChannelEnd, type ChannelPort, type ChannelWait, repeatDelayMs } from "./channel-port.ts"
import { CommitGate } from "./commit-gate.ts"

/** A channel that has made no progress for this long is reported as stalled. */
const STALLED_AFTER_MS = 30_000

/** A sender that has published nothing for this long asks for the receiver's cursor, when it is next polled. */
export const PROBE_INTERVAL_MS = 10_000

/** A slow receiver gets twice the time that its last acknowledgement took, which counts up to this limit. */
const ACK_WAIT_MS_MAX = 2000

/** Acknowledged batches that stay in the outbox for this long are sent again. */
const UNTRIMMED_MS_MAX = 8000

/**
 * One voter's sending end of a channel. It publishes committed batches, repeats them until the receiver's voters
 * acknowledge them, and proposes `Ack` entries. Its state is not replicated: a restart only repeats batches.
 */
export class ChannelSender implements ChannelEnd {
  readonly peer: PartitionAddress
  readonly #outbox: TransactionalOutbox
  readonly #replica: ReplicaId
  readonly #gate = new CommitGate<number>()
  /** The latest cursor of each of the receiver's voters. */
  readonly #cursors = new Map<ReplicaId, ChannelPosition>()
  /** acknowledged ≤ sent ≤ the last committed batch. */
  #acknowledged = 0
  #sent = 0
  /** The size of the batches after `#acknowledged`, up to `#sent`. */
  #inFlightBytes = 0
  #repeats = 0
  #repeatAtMs = 0
  #ackWaitMs = 0
  #probeAtMs = 0
  #proposed = { number: 0, atMs: Number.NEGATIVE_INFINITY }
  /** The time since which the channel has waited without progress. Undefined if both ends agree. */
  #waitingSinceMs: number | undefined
  #isStalled = false
  /** The channel's trimmed number, and the time since which it has been behind `#acknowledged`. */
  #untrimmed = { number: -1, sinceMs: 0 }

  constructor(outbox: TransactionalOutbox, to: PartitionAddress, replica: ReplicaId) {
    this.#outbox = outbox
    this.peer = to
    this.#replica = replica
  }

  get isStalled(): boolean {
    return this.#isStalled
  }

  handleCursor(voter: ReplicaId, cursor: ChannelPosition): void {
    this.#cursors.set(voter, cursor)
  }

  poll(port: ChannelPort): ChannelWait {
    const channel = this.#outbox.outbound.get(this.peer)
    if (channel === undefined) return "nothing"
    this.#forgetUnconfirmed(channel, port)
    const last = this.#gate.pass(channel.last.number, port) ?? 0
    this.#advance(Math.max(channel.trimmed.number, this.#agreedNumber(channel, port)), port)
    this.#publish(last, port)
    this.#requestAck(channel, port)
    this.#watchProgress(channel, port)
    if (this.#gate.isWaiting) return "commit"
    return channel.trimmed.number < last || this.#waitingSinceMs !== undefined ? "timeout" : "nothing"
  }

  /** Returns the acknowledgement to propose now, unless the log no longer needs it. */
  takeAck(nowMs: number): MessagingItem | undefined {
    const [number, channel] = [this.#acknowledged, this.#outbox.outbound.get(this.peer)]
    if (channel === undefined || number <= ackOf(channel, this.#replica)) return undefined
    this.#proposed = { number, atMs: nowMs }
    return { _tag: "Ack", to: this.peer, number }
  }

  /**
   * Forgets acknowledgements that too few other voters have appended. The receiver may have been restored since,
   * and those voters cannot deliver the batches without this one's copies.
   */
  #forgetUnconfirmed({ trimmed: { number } }: OutboundChannel, { nowMs, latencyMs }: ChannelPort): void {
    if (this.#acknowledged > number && this.#untrimmed.number === number) {
      if (nowMs - this.#untrimmed.sinceMs < UNTRIMMED_MS_MAX + 2 * latencyMs) return
      this.#acknowledged = this.#sent = number
      this.#inFlightBytes = 0
      this.#cursors.clear()
    }
    this.#untrimmed = { number, sinceMs: nowMs }
  }

  /** Returns the highest number that a quorum has reached. A cursor counts only if its hash is in the outbox. */
  #agreedNumber({ last }: OutboundChannel, { peers }: ChannelPort): number {
    if (this.#acknowledged >= last.number) return this.#acknowledged
    const reached = peers.voters.map((voter) => {
      const cursor = this.#cursors.get(voter)
      if (cursor === undefined || cursor.number <= this.#acknowledged) return 0
      return this.#outbox.outbound.batch(this.peer, cursor.number)?.hash === cursor.hash ? cursor.number : 0
    })
    return reached.toSorted((a, b) => b - a)[peers.quorum - 1] ?? 0
  }

  #advance(acknowledged: number, port: ChannelPort): void {
    if (acknowledged <= this.#acknowledged) return
    this.#acknowledged = acknowledged
    this.#sent = Math.max(this.#sent, acknowledged)
    // An outdated cursor would look like one from another history.
    for (const [voter, { number }] of this.#cursors) if (number < acknowledged) this.#cursors.delete(voter)
    this.#inFlightBytes = 0
    for (let number = acknowledged + 1; number <= this.#sent; number++)
      this.#inFlightBytes += this.#outbox.outbound.batch(this.peer, number)?.bytes.length ?? 0
    this.#repeats = 0
    this.#ackWaitMs = Math.min(port.nowMs - (this.#waitingSinceMs ?? port.nowMs), ACK_WAIT_MS_MAX)
    this.#repeatAtMs = port.nowMs + repeatDelayMs(0, this.#ackWaitMs)
    this.#noteProgress(port)
  }

  #publish(last: number, port: ChannelPort): void {
    const { nowMs } = port
    if (this.#sent === this.#acknowledged)
      this.#repeatAtMs = nowMs + repeatDelayMs(this.#repeats, this.#ackWaitMs)
    else if (nowMs >= this.#repeatAtMs) {
      this.#sent = this.#acknowledged
      this.#inFlightBytes = 0
      this.#repeatAtMs = nowMs + repeatDelayMs(++this.#repeats, this.#ackWaitMs)
    }
    const end = Math.min(last, this.#acknowledged + this.#outbox.settings.limits.windowBatches)
    // A receiver that is only slow has the batches, so a repetition is one packet until the receiver answers.
    const bytesMax = this.#repeats > 0 ? PACKET_BYTES_MAX : WINDOW_BYTES_MAX
    let packet: Array<MessageBatch> = []
    let packetBytes = 0
    while (this.#sent < end) {
      const batch = this.#outbox.outbound.batch(this.peer, this.#sent + 1)
      if (batch === undefined || this.#inFlightBytes + batch.bytes.length > bytesMax) break
      if (packetBytes + batch.bytes.length > PACKET_BYTES_MAX) {
        port.publishCopies(packet)
        packet = []
        packetBytes = 0
      }
      packet.push(batch)
      packetBytes += batch.bytes.length
      this.#inFlightBytes += batch.bytes.length
      this.#sent++
    }
    if (packet.length === 0 && nowMs < this.#probeAtMs) return
    port.publishCopies(packet)
    this.#probeAtMs = nowMs + PROBE_INTERVAL_MS
  }

  #requestAck(channel: OutboundChannel, port: ChannelPort): void {
    const number = this.#acknowledged
    if (number <= ackOf(channel, this.#replica)) return
    const gained = number - this.#proposed.number
    if (gained <= 0 && port.nowMs < this.#proposed.atMs + repeatDelayMs(1, port.latencyMs)) return
    port.requestAck({ isUrgent: gained >= this.#outbox.settings.limits.windowBatches / 2 })
  }

  #watchProgress(channel: OutboundChannel, port: ChannelPort): void {
    const isIdle = this.#acknowledged >= channel.last.number
    if (isIdle && this.#foreignCursor(channel, port) === undefined) return this.#noteProgress(port)
    this.#waitingSinceMs ??= port.nowMs
    if (this.#isStalled || port.nowMs - this.#waitingSinceMs < STALLED_AFTER_MS) return
    this.#isStalled = true
    const [to, foreign] = [formatAddress(this.peer), this.#foreignCursor(channel, port)]
    const cause =
      foreign === undefined
        ? `batch ${this.#acknowledged + 1} has not been acknowledged for ${STALLED_AFTER_MS / 1000} s. The receiver may be down, paused, full or not linked. No message is lost`
        : `the receiver is at batch ${foreign.number} of another history, probably because one side was restored. Delivery waits for an operator`
    port.report({
      event: "channel-stalled",
      to,
      detail: `The channel to ${to} has stalled: ${cause}. Run \`lockstep channels\` to compare both ends`,
    })
  }

  #noteProgress(port: ChannelPort): void {
    this.#waitingSinceMs = undefined
    if (this.#isStalled) port.report({ event: "channel-resumed", to: formatAddress(this.peer) })
    this.#isStalled = false
  }

  /** Returns a cursor on which a quorum of the receiver's voters agree, and from which the channel cannot go on. */
  #foreignCursor({ trimmed }: OutboundChannel, { peers }: ChannelPort): ChannelPosition | undefined {
    const cursors = peers.voters.flatMap((voter) => this.#cursors.get(voter) ?? [])
    const agreed = cursors.find(
      (one) => cursors.filter((other) => isSamePosition(one, other)).length >= peers.quorum,
    )
    if (agreed === undefined || agreed.number + trimmed.number === 0) return undefined
    const own =
      agreed.number === trimmed.number ? trimmed : this.#outbox.outbound.batch(this.peer, agreed.number)
    return own?.hash === agreed.hash ? undefined : agreed
  }
}
