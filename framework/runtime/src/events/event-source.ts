import type { ClientId, ReplicaId } from "@lockstep/core"
import type { KnownPartitions, SubscriberInput, SubscriberOutput } from "@lockstep/replication"

/** The way from a client to the events of one group: NATS, or an outbox in memory. */
export interface EventSource {
  readonly client: ClientId
  /** The listeners receive `Expanded` when a split has changed it. */
  readonly known: KnownPartitions
  /** The time that a subscription may take to start. */
  readonly deadlineMs: number
  /** Returns the quorum that the voters' contracts require for a class. */
  votesFor(type: string, voters: ReadonlyArray<ReplicaId>): number
  /** The source calls the listener only after `open()` or `carryOut()` has returned. */
  open(subscription: number, listener: EventListener): EventLink
  /** Runs a task after a pause in which further questions can join the same poll. */
  defer(task: () => void): void
}

/** The listener with this number receives the replies that name no other listener. */
export const OTHER_SUBSCRIPTIONS = 0

let subscriptionCount = 0

export function nextSubscriptionId(): number {
  return ++subscriptionCount
}

export interface EventListener {
  handle(input: SubscriberInput): void
  /** Ends the subscription. Without an error, its loop ends normally. */
  end(error?: unknown): void
}

/** One subscription's use of a source. */
export interface EventLink {
  carryOut(output: SubscriberOutput): void
  close(): void
}
