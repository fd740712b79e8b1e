import {
  bytes,
  copiedBytes,
  flag,
  list,
  optional,
  pair,
  replica,
  roster,
  struct,
  text,
  union,
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { batchAttemptIdFields } from "./request.ts"

/** Pairs of actor id and encoded update. See `update.ts`. */
const updates = list(pair(text, bytes))
/**
 * A list of (number, digest) pairs. The number identifies a hash range or a hash bucket, depending on the
 * message. Empty ranges and buckets are omitted.
 */
const digests = list(pair(varint, varint))

/**
 * Messages between leaderless replicas. Sent over core NATS, so any message may be lost or delayed. A reply
 * carries its request's `token`.
 */
export const LeaderlessPeerMessage = union(WireFormatByte.LeaderlessPeer, {
  /**
   * Broadcast twice a second. `ahead` lists the replicas whose clocks are too far ahead of the sender's.
   * `foreign` counts the actors that the sender holds but does not own. `run` starts with `HEARTBEAT_MARK`, and the
   * sender also lists itself twice in `ahead`.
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
  /**
   * Asks the receiver for newer data. `versions` lists actors with the sender's version of each. The receiver
   * replies with the changes that those versions do not include.
   */
  Read: { token: varint, versions: updates },
  /**
   * Reply to `Read`. `rows` holds the changes that the requester is missing. `stale` lists the actors for
   * which the requester has changes that the replying replica is missing.
   */
  Rows: { token: varint, epoch: varint, isReady: flag, isFilled: flag, rows: updates, stale: list(text) },
  /**
   * Asks the receiver to persist `updates`. If `proposal` is present, the updates come from a client's
   * attempt to run a command, and the sender has not applied them yet. The receiver then accepts the updates
   * only if the client has not cancelled that attempt.
   */
  Write: {
    token: varint,
    updates,
    proposal: optional(struct({ ...batchAttemptIdFields, outcomes: bytes })),
    asksQuiet: flag,
  },
  /**
   * Reply to `Write`: the replying replica has the updates on disk. `epoch` is the membership version under
   * which the replica accepted them. `isQuiet` is true if the replica knows of no write that is concurrent
   * with the updates, neither stored nor in progress.
   */
  Written: { token: varint, epoch: varint, isQuiet: flag },
  /**
   * Reply to `Write`: the replying replica applied nothing, because the updates build on earlier changes that
   * it does not have.
   */
  Lacking: { token: varint },
  /** Reply to `Write`: the replying replica has not applied the updates and will not apply them later. */
  Rejected: { token: varint },
  /**
   * Starts an anti-entropy pass. Carries one digest for each hash range in which the sender stores actors.
   */
  Compare: { token: varint, digests },
  /** Reply to `Compare`: the ranges whose digests differ. */
  Compared: { token: varint, epoch: varint, isReady: flag, isFilled: flag, ranges: list(varint) },
  /**
   * Anti-entropy request that carries the sender's bucket digests for the hash ranges in `ranges`. Asks the
   * receiver to list the actors in every bucket whose digest differs from the receiver's own.
   */
  List: { token: varint, ranges: list(varint), digests },
  /**
   * Reply to `List`. `actors` holds the id and digest of each actor in the hash buckets that differ between
   * the two replicas. The reply may be partial: it covers only the first `ranges` of the requested hash
   * ranges.
   */
  Listed: { token: varint, ranges: varint, actors: list(pair(text, varint)) },
  /**
   * Reply to `Write`: the replying replica applied nothing, because it is missing earlier changes. Unlike
   * `Lacking`, the message includes that replica's current versions of the actors. Sent only if the `Write`
   * used version 2 of the update format (see `update.ts`).
   */
  Behind: { token: varint, versions: updates },
  /** Asks for the actors of a class in the hash buckets that start at `from`, for `client.keys`. */
  Scan: { token: varint, type: text, from: varint },
  /** Reply to `Scan`: all those actors in the buckets below `until`. A deleted actor has no content. */
  Scanned: {
    token: varint,
    epoch: varint,
    isReady: flag,
    isFilled: flag,
    until: varint,
    actors: list(struct({ key: text, version: copiedBytes, hasContent: flag })),
  },
})

export type LeaderlessPeerMessage<Tag = string> = Extract<
  CodecValue<typeof LeaderlessPeerMessage>,
  { readonly _tag: Tag }
>
