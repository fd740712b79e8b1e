import type { Digest } from "@lockstep/core"
import type { ChannelPosition, MessageBatch } from "@lockstep/replication"
import { Findings } from "../../../world-checks/findings.ts"
import { type ChannelEnd, channelNameOf } from "./channel-end.ts"
import { quorumPositionsOf } from "./logged-copies.ts"

/** The number of a forged batch that lies beyond every window. */
export const FAR_AHEAD_NUMBER = 987_654_321

/**
 * Records what the replicas whose state is right have published and accepted, across all partitions. Its rules
 * find a protocol error at the step that makes it, also if a repetition would later hide the error.
 */
export class ChannelMonitor {
  readonly findings = new Findings()
  readonly #batches = new Map<Digest, MessageBatch>()
  /** The published batches of each channel's current history, by number. */
  readonly #histories = new Map<string, Map<number, MessageBatch>>()
  /** The batches that a published cursor covers. */
  readonly #confirmed = new Set<Digest>()
  /** The highest number of a published cursor, by channel. */
  readonly #highest = new Map<string, number>()
  /** The positions to which an operator has moved cursors. */
  readonly #resets = new Set<Digest>()
  /** For each receiver, the first log position at which its cursor was seen at a batch. */
  readonly #accepted = new Map<ChannelEnd, Map<Digest, number>>()

  /** Records a violation. Only the first of each rule is kept. */
  report(rule: string, detail: string): void {
    if (this.findings.failures.every((failure) => failure.rule !== rule)) this.findings.report(rule, [detail])
  }

  publishedBetween(from: ChannelEnd, to: ChannelEnd): ReadonlyArray<MessageBatch> {
    return [...(this.#histories.get(channelNameOf(from.address, to.address))?.values() ?? [])]
  }

  notePublished(channel: string, batch: MessageBatch, windowBatches: number): void {
    const history = this.#histories.get(channel) ?? new Map<number, MessageBatch>()
    const { number, hash } = batch
    if ((history.get(number)?.hash ?? hash) !== hash)
      this.report("correct replicas publish equal batches", `${channel}: batch ${number} has two versions`)
    if (number > (this.#highest.get(channel) ?? 0) + windowBatches)
      this.report("a sender stays within its window", `${channel}: batch ${number}, window ${windowBatches}`)
    this.#histories.set(channel, history.set(number, batch))
    this.#batches.set(hash, batch)
  }

  noteCursorPublished(channel: string, cursor: ChannelPosition): void {
    this.#highest.set(channel, Math.max(cursor.number, this.#highest.get(channel) ?? 0))
    let hash: Digest | undefined = cursor.hash
    for (; hash !== undefined && !this.#confirmed.has(hash); hash = this.#batches.get(hash)?.previous)
      this.#confirmed.add(hash)
  }

  /** Checks a batch that a sender has acknowledged in its log, or has trimmed. */
  checkAcknowledged(channel: string, position: ChannelPosition): void {
    if (position.number > 0 && !this.#confirmed.has(position.hash))
      this.report(
        "a sender gives up only batches that a correct receiver has confirmed",
        `${channel}: batch ${position.number}`,
      )
  }

  /** Checks a move of a replica's cursor. `from` is undefined if the replica has just started. */
  checkMove(
    {
      receiver,
      channel,
      seq,
    }: { readonly receiver: ChannelEnd; readonly channel: string; readonly seq: number },
    from: ChannelPosition | undefined,
    to: ChannelPosition,
  ): void {
    if (this.#resets.has(to.hash)) return
    const accepted = this.#accepted.get(receiver) ?? new Map<Digest, number>()
    this.#accepted.set(receiver, accepted.set(to.hash, Math.min(seq, accepted.get(to.hash) ?? seq)))
    if (!this.#batches.has(to.hash))
      this.report(
        "a receiver accepts only batches that a correct sender has published",
        `${channel}: batch ${to.number}`,
      )
    else if (from !== undefined && !this.#descends(to, from))
      this.report(
        "a cursor follows one chain of batches",
        `${channel}: from batch ${from.number} to ${to.number}`,
      )
  }

  /** `kept` are the sender's batches, some of which it may never publish. */
  noteReset(to: ChannelPosition, kept: ReadonlyArray<MessageBatch>): void {
    this.#resets.add(to.hash)
    for (const batch of kept) this.#batches.set(batch.hash, batch)
  }

  /** Compares the batches that a partition has accepted with its log. Call it when the log's history ends. */
  closeHistory(end: ChannelEnd, all: ReadonlyArray<ChannelEnd>): void {
    const positions = quorumPositionsOf(end.world)
    for (const [hash, seq] of this.#accepted.get(end) ?? [])
      if (seq < (positions.get(hash) ?? Number.POSITIVE_INFINITY))
        this.report(
          "a batch executes only after a quorum of current voters has appended it outside a pause",
          `${end.world.scenario.place.logId}: batch ${this.#batches.get(hash)?.number ?? hash} at position ${seq}`,
        )
    this.#accepted.delete(end)
    for (const { address } of all) this.#histories.delete(channelNameOf(end.address, address))
  }

  #descends(position: ChannelPosition, ancestor: ChannelPosition): boolean {
    let batch = this.#batches.get(position.hash)
    for (; batch !== undefined; batch = this.#batches.get(batch.previous)) {
      if (batch.previous === ancestor.hash || this.#resets.has(batch.previous)) return true
      if (batch.number === 1) return ancestor.number === 0
    }
    return false
  }
}
