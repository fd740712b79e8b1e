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
  whole,
} from "../../wire/codec.ts"
import { attemptFields } from "./request.ts"

/** By the ids of actors: see `update.ts`. */
const updates = list(pair(text, bytes))
/** Those that are not empty, by the numbers of ranges or buckets. */
const digests = list(pair(whole, whole))

/** What replicas tell each other. Over core NATS: anything may be lost, or come late. An answer repeats the `token` of its question. */
export const Message = union(0x51, {
  /** To all, twice a second. `ahead`: whose clocks are too far ahead of the sender's. `foreign`: actors that it holds, and does not own. */
  Heartbeat: {
    run: text,
    roster,
    isReady: flag,
    isFilled: flag,
    foreign: whole,
    wallMs: whole,
    ahead: list(replica),
  },
  /** The sender has these versions. */
  Read: { token: whole, versions: updates },
  /** The rows that have something else in them, and the actors of which the sender lacks something. */
  Rows: { token: whole, epoch: whole, isReady: flag, isFilled: flag, rows: updates, stale: list(text) },
  /** With a `proposal`, only a witness takes it whose caller has not fenced that attempt. */
  Write: {
    token: whole,
    updates,
    proposal: optional(struct({ ...attemptFields, outcomes: bytes })),
    asksQuiet: flag,
  },
  /** It is on the disk, and was taken in this epoch. `isQuiet`: nothing concurrent to it is here, or is being made. */
  Written: { token: whole, epoch: whole, isQuiet: flag },
  /** Nothing was taken: the updates need something that is not here. */
  Lacking: { token: whole },
  /** Nothing was taken, and nothing will be. */
  Rejected: { token: whole },
  /** The top of the sender's digest tree. */
  Compare: { token: whole, digests },
  /** The ranges in which the sender has something else. */
  Compared: { token: whole, epoch: whole, isReady: flag, isFilled: flag, ranges: list(whole) },
  /** The buckets of these ranges. */
  List: { token: whole, ranges: list(whole), digests },
  /** The digests of the actors in those buckets that differ, of the first so many ranges. */
  Listed: { token: whole, ranges: whole, actors: list(pair(text, whole)) },
  /** Like `Lacking`, with the versions that are here. Only to a replica that has sent updates of format 2. */
  Behind: { token: whole, versions: updates },
})

export type Message<Tag = string> = Extract<ValueOf<typeof Message>, { readonly _tag: Tag }>
