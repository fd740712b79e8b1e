import {
  bytes,
  flag,
  list,
  optional,
  pair,
  replica,
  roster,
  struct,
  text,
  union,
  type ValueOf,
  varint,
} from "../../wire/codec.ts"
import { Format } from "../../wire/formats.ts"
import { attemptFields } from "./request.ts"

/** Pairs of actor id and encoded update. See `update.ts`. */
const updates = list(pair(text, bytes))
/** Pairs of range or bucket number and digest. Empty ranges and buckets are omitted. */
const digests = list(pair(varint, varint))

/**
 * Messages between leaderless replicas. Sent over core NATS, so any message may be lost or delayed. A reply
 * carries its request's `token`.
 */
export const LeaderlessPeerMessage = union(Format.LeaderlessPeer, {
  /**
   * Broadcast twice a second. `ahead` lists the replicas whose clocks are too far ahead of the sender's.
   * `foreign` counts the actors that the sender holds but does not own.
   */
  Heartbeat: {
    run: text,
    roster,
    isReady: flag,
    isFilled: flag,
    foreign: varint,
    wallMs: varint,
    ahead: list(replica),
  },
  /** Requests the rows that contain changes beyond the sender's `versions`. */
  Read: { token: varint, versions: updates },
  /**
   * Reply to `Read`. `rows` has the changes that the requester is missing. `stale` lists the actors for which
   * the sender is missing changes.
   */
  Rows: { token: varint, epoch: varint, isReady: flag, isFilled: flag, rows: updates, stale: list(text) },
  /**
   * Requests that the receiver persist `updates`. With a `proposal`, the receiver is a witness, and accepts
   * only if the client has not fenced the attempt.
   */
  Write: {
    token: varint,
    updates,
    proposal: optional(struct({ ...attemptFields, outcomes: bytes })),
    asksQuiet: flag,
  },
  /**
   * Reply to `Write`: the updates were accepted in `epoch` and are on disk. `isQuiet` means that the sender
   * has no concurrent write, stored or in progress.
   */
  Written: { token: varint, epoch: varint, isQuiet: flag },
  /**
   * Reply to `Write`: nothing was applied, because the updates need a base version that the sender is
   * missing.
   */
  Lacking: { token: varint },
  /** Reply to `Write`: nothing was applied, and nothing will be. */
  Rejected: { token: varint },
  /** Starts an anti-entropy pass. Carries the sender's range digests. */
  Compare: { token: varint, digests },
  /** Reply to `Compare`: the ranges whose digests differ. */
  Compared: { token: varint, epoch: varint, isReady: flag, isFilled: flag, ranges: list(varint) },
  /** Requests the actor digests of the differing buckets in `ranges`. Carries the sender's bucket digests. */
  List: { token: varint, ranges: list(varint), digests },
  /**
   * Reply to `List`: the actor digests of the differing buckets. `ranges` is the number of requested ranges
   * that the reply covers.
   */
  Listed: { token: varint, ranges: varint, actors: list(pair(text, varint)) },
  /** Like `Lacking`, but includes the sender's versions. Sent only in reply to updates in format 2. */
  Behind: { token: varint, versions: updates },
})

export type LeaderlessPeerMessage<Tag = string> = Extract<
  ValueOf<typeof LeaderlessPeerMessage>,
  { readonly _tag: Tag }
>
