import type { ReplicaId } from "@lockstep/core"
import type { ReplicaEvent } from "../../protocol/event.ts"
import type { ChannelPosition, MessageBatch } from "../../outbox/batch.ts"
import type { MessagingEntry } from "../../outbox/entry.ts"
import type { CommitProgress } from "./commit-gate.ts"

/** The facts and the actions that one end of a channel has during one poll. */
export interface ChannelPort extends CommitProgress {
  /** Monotonic time. */
  readonly nowMs: number
  /** The voters of the other end, as far as they are known, and how many of them must agree. */
  readonly peers: { readonly voters: ReadonlyArray<ReplicaId>; readonly quorum: number }
  /** Set if the voters before this one in the own roster make a quorum. Asks for another poll after a delay. */
  readonly wakeSpare: ((afterMs: number) => void) | undefined
  publishCopies(batches: ReadonlyArray<MessageBatch>): void
  publishCursor(cursor: ChannelPosition): void
  /** Submits an entry to the own partition. It may be lost or duplicated. */
  propose(entry: MessagingEntry): void
  report(event: ReplicaEvent): void
}

/** Interval between a voter's acknowledgements while a channel is busy. */
export const ACK_INTERVAL_MS = 500

/** Returns how long to wait for progress before a repetition. The first wait outlasts an acknowledgement. */
export function repeatDelayMs(repeats: number): number {
  return Math.min(1200 * 2 ** repeats, 4000)
}
