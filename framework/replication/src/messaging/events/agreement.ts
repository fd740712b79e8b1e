import { Forbidden, InvalidArgument, type Partition, type Partitioning } from "@lockstep/core"
import type { ChannelPosition } from "../../outbox/batch.ts"
import { contradicts, type EventMark, type KnownLogs, markOf } from "./cursor.ts"
import { CursorDiverged, CursorExpired } from "./errors.ts"
import type { EventReply, WatchAnswer } from "./poll.ts"

// The conclusions that subscribers with and without a key draw from a quorum of voters.

/** The place at which a reader begins. A mark `isForeign` if it was made in another log, as before a restore. */
export type ReaderStart = "now" | "oldest" | (EventMark & { readonly isForeign: boolean })

export type SubscriptionError = CursorExpired | CursorDiverged | Forbidden | InvalidArgument

export const LATEST = Number.MAX_SAFE_INTEGER

/** Returns a value that `quorum` voters have stated, given at most one value from each. */
export function agreedOf<Value>(
  values: ReadonlyArray<Value>,
  quorum: number,
  identify: (value: Value) => string | undefined,
): Value | undefined {
  const ids = values.map(identify)
  return values.find((_, index) => ids.filter((id) => id === ids[index]).length >= quorum)
}

export function agreedPositionOf(
  positions: ReadonlyArray<ChannelPosition>,
  quorum: number,
): ChannelPosition | undefined {
  return agreedOf(positions, quorum, ({ number, timeUs, hash }) => `${number} ${timeUs} ${hash}`)
}

/** Returns the partitioning that a quorum states, unless the reader has stated that count or a higher one. */
export function agreedSplitOf(
  replies: ReadonlyArray<EventReply>,
  quorum: number,
  statedCount = 0,
): Partitioning | undefined {
  const hints = replies.flatMap((reply) =>
    reply._tag === "Moved" && reply.partitions > statedCount ? reply : [],
  )
  const agreed = agreedOf(hints, quorum, ({ partitions, tags }) => `${partitions} ${tags}`)
  return agreed && { partitions: agreed.partitions, tags: agreed.tags }
}

/** Returns the number of partitions that a client's polls state. */
export function statedCountOf({ logIds, hasSplit }: KnownLogs): number | undefined {
  return hasSplit === true ? logIds.length : undefined
}

/** Returns the batch at which to begin. `heads` has the last batch of each voter when it first answered. */
export function numberToLocate(start: ReaderStart, heads: ReadonlyArray<number>, quorum: number): number {
  if (start !== "now") return start === "oldest" ? 0 : start.number
  // Voters under load seldom have the same last batch. The (f+1)th lowest is not older than that of every
  // correct voter, and a liar's number drops out once all correct voters have answered.
  return heads.toSorted((a, b) => a - b)[quorum - 1] ?? LATEST
}

/** Returns a reader's first mark, given the quorum's position for its start. */
export function startMarkOf(
  reader: { readonly type: string; readonly partition: Partition; readonly start: ReaderStart },
  position: ChannelPosition,
): EventMark | CursorDiverged | CursorExpired {
  const { start } = reader
  if (typeof start === "string") return markOf(position)
  // A restored log starts with all the history that has survived, so a voter cannot merely lag.
  const isLost = start.isForeign && position.number < start.number
  if (isLost || contradicts(position, start)) return new CursorDiverged(reader)
  return position.number > start.number ? new CursorExpired(reader) : start
}

/** Returns undefined unless a quorum refuses for the same reason. */
export function refusalErrorOf(
  type: string,
  replies: ReadonlyArray<EventReply | WatchAnswer>,
  quorum: number,
): SubscriptionError | undefined {
  const refusals = replies.filter(({ _tag }) => _tag === "Forbidden" || _tag === "UnknownClass")
  const refusal = agreedOf(refusals, quorum, (reply) => ("detail" in reply ? reply.detail : undefined))
  if (refusal === undefined) return undefined
  if (refusal._tag === "Forbidden")
    return new Forbidden(
      `the events of ${type}`,
      refusal.detail,
      "; subscribe as a caller that the class allows",
    )
  return new InvalidArgument(
    type,
    "the group's replicas host no class of this name with `messaging: true`, so there are no events to read",
  )
}
