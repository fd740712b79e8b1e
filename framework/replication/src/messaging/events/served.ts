import { type ActorDefinition, type CallerIdentityMode, eventsDenialReason } from "@lockstep/actor"
import {
  callerNameOfClientId,
  type ClientId,
  type Partition,
  isOutdatedClient,
  OUTDATED_CLIENT,
} from "@lockstep/core"
import type { ChannelPosition } from "../../outbox/batch.ts"
import type { EventLog } from "../../outbox/event-log.ts"
import type { Runs } from "../../outbox/runs.ts"
import type { ReplicaStatus, SplitView } from "../../protocol/status.ts"
import type { EventPoll, WatchAnswer } from "./poll.ts"

export interface EventServerOptions {
  readonly partition: Partition
  readonly logId: string
  readonly definitions: ReadonlyMap<string, ActorDefinition>
  readonly callers?: CallerIdentityMode
}

/** The state from which a replica serves events, between two steps. */
export interface ServedEvents {
  /** Undefined if no class uses messaging. */
  readonly log: EventLog | undefined
  readonly runs?: Runs
  /** The log position or record position that `log` reflects. */
  readonly position: number
  /** The position up to which results may leave the replica. Undefined while it may release none. */
  readonly committed: number | undefined
  readonly epoch: number
  readonly split?: Pick<SplitView, "ownership" | "isCommitted"> | undefined
}

/** A reply, for the client's vote subject. */
export interface EventServerOutput {
  readonly to: ClientId
  readonly bytes: Uint8Array
}

/** Returns the state from which a replica with this status serves events. */
export function servedEventsOf(status: ReplicaStatus): ServedEvents {
  const { epoch } = status.roster
  const [view, split] = [status.messaging?.(), status.split?.()]
  if (view !== undefined)
    return {
      log: view.outbox.events,
      runs: view.outbox.runs,
      position: view.position,
      committed: split && view.committed, // without it, the replica cannot tell which readers are outdated
      epoch,
      split,
    }
  // A replica without messaging refuses subscribers, but only if its classes are the ones that count.
  const isCurrent = status.caughtUp && status.build?.executes !== false && status.term?.isPrimary !== false
  return { log: undefined, position: 0, committed: isCurrent ? 0 : undefined, epoch }
}

/** Whether another build or primary may have replaced the positions that were not committed. */
export function isInterrupted(before: ServedEvents | undefined, served: ServedEvents): boolean {
  return before?.log !== served.log || (before?.committed === undefined) !== (served.committed === undefined)
}

/** Returns the group's number of partitions if this partition has split, and otherwise 0. */
export function splitCountOf({ split }: ServedEvents): number {
  return split?.ownership?.hasSplit === true ? split.ownership.partitioning.partitions : 0
}

/** Whether the poll's sender may be unaware of some of the partition's children, and would miss their events. */
export function isOutdated({ partitions = 0 }: Pick<EventPoll, "partitions">, served: ServedEvents): boolean {
  return partitions < splitCountOf(served)
}

/** Returns undefined if the client may read the events of this class. */
export function refusalOf(
  { client, type }: Pick<EventPoll, "client" | "type">,
  { definitions, callers }: EventServerOptions,
): Extract<WatchAnswer, { readonly _tag: "UnknownClass" | "Forbidden" }> | undefined {
  if (isOutdatedClient(client)) return { _tag: "Forbidden", detail: OUTDATED_CLIENT }
  const definition = definitions.get(type)
  if (definition?.messaging !== true) return { _tag: "UnknownClass" }
  const detail = eventsDenialReason(definition, client, callers)
  return detail === undefined ? undefined : { _tag: "Forbidden", detail }
}

/** Returns the position of a batch, or the nearest one that the channel has. */
export function nearestPositionOf(log: EventLog, type: string, number: number): ChannelPosition {
  const { trimmed, last } = log.channelOf(type)
  return number <= trimmed.number ? trimmed : number >= last.number ? last : log.batch(type, number)
}

export function idOf({ client, subscription }: Pick<EventPoll, "client" | "subscription">): string {
  return `${client}/${subscription}`
}

export function callerOf({ client }: Pick<EventPoll, "client">): string {
  return callerNameOfClientId(client) ?? client
}
