import { type GroupName, partitionOf, invariant, type Partitioning } from "@lockstep/core"
import { COPIED_TABLES, isInherited, type OutboxHandover, ownerOfValue, senderOf } from "./handover.ts"
import type { HeldMessage } from "./held-messages.ts"
import type { MessageRouter } from "./message-router.ts"
import type { OutboxSplit, OutboxState } from "./outbox-state.ts"
import type { TimerScheduler } from "./timer-scheduler.ts"

/** An outbox's part in a split: it drains the channels, hands rows to the children, and releases held messages. */
export class OutboxSplits {
  readonly #state: OutboxState
  readonly #router: MessageRouter
  readonly #scheduler: TimerScheduler

  constructor(state: OutboxState, router: MessageRouter, scheduler: TimerScheduler) {
    this.#state = state
    this.#router = router
    this.#scheduler = scheduler
  }

  /** The messages that wait for the end of a split, in order. */
  held(): Iterable<HeldMessage> {
    return this.#state.held.values()
  }

  /**
   * Whether the receivers have acknowledged every batch of the channels that a split holds. A group that was restored
   * with fewer partitions gets the receivers of some channels only from the split.
   */
  get isDrained(): boolean {
    const { heldFor, heldPartitions = Infinity } = this.#state.split
    return [...this.#state.outbound.all()].every(
      ({ to, trimmed, last }) =>
        trimmed.number === last.number ||
        !this.#router.holdsMessagesTo(to.group) ||
        (to.group === heldFor && to.partition >= heldPartitions),
    )
  }

  get mayRelease(): boolean {
    return this.#state.held.size > 0 && this.#state.split.heldFor === undefined
  }

  releaseHeld(): void {
    const { held } = this.#state
    for (const { number, group, message } of held.values()) {
      held.delete(number)
      this.#router.route(group, message)
    }
  }

  /** Takes the partition's split state, between steps. The rows of the actors that have left are frozen. */
  follow(split: OutboxSplit): void {
    invariant(!this.#state.isInStep, "a split proceeds only between the steps of an outbox")
    const [before, { division }] = [this.#state.split.division, split]
    this.#state.useSplit(split)
    if (division?.handover === before?.handover) return
    this.#state.events.pinned = division?.handover.events ?? []
    this.#state.store.freeze(
      division &&
        ((key, value) => {
          const owner = ownerOfValue(key.charAt(0), value)
          return owner !== undefined && division.goesToChild(owner) && isInherited(key, division.handover)
        }),
    )
  }

  /** Prepares the rows for a division into these partitions, between steps. */
  handOver(partitioning: Partitioning): OutboxHandover {
    const { inbox, attempts, events, store, address } = this.#state
    invariant(this.isDrained, "no batch that was routed before a split is delivered after it")
    for (const delivery of inbox.values()) {
      const receiver = partitionOf(delivery.message, partitioning)
      if (receiver !== address.partition) attempts.delete(delivery.number)
      if (delivery.timer === 0 || partitionOf(senderOf(delivery.message), partitioning) === receiver) continue
      // The message leaves its timer's partition, so it counts as sent.
      this.#scheduler.endFiring(delivery.timer)
      inbox.set(delivery.number, { ...delivery, timer: 0 })
    }
    return {
      rows: COPIED_TABLES.flatMap((letter) => store.rowsOf(letter)).map(
        (row) => [row.key, row.encode() as Uint8Array] as const, // the row exists
      ),
      lastNumber: this.#state.counter,
      events: Array.from(events.all(), ({ type, trimmed, last }) => ({
        type,
        trimmed: trimmed.number,
        last: last.number,
      })),
    }
  }

  /** Deletes up to `countMax` rows that were kept for the partition's children, and returns their number. */
  prune(countMax: number): number {
    this.#state.events.deleteTrimmedPins()
    return this.#state.store.deleteFrozen(countMax)
  }

  /** Records that a linked group has split, between steps. The new revision voids a pending change with the old count. */
  raiseLink(group: GroupName, { partitions, tags }: Partitioning): void {
    const { links, revision } = this.#state.settings
    const index = links.findIndex((link) => link.group === group && link.partitions < partitions)
    const link = links[index]
    if (link === undefined) return
    const raised = links.with(index, { ...link, partitions, ...(tags && { tags }) })
    this.#state.settingsRow.set("", { ...this.#state.settings, links: raised, revision: revision + 1 })
  }
}
