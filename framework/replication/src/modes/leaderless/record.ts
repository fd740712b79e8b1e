import {
  bytes,
  flag,
  list,
  optional,
  pair,
  roster,
  struct,
  text,
  union,
  type ValueOf,
  varint,
} from "../../wire/codec.ts"
import { Format } from "../../wire/formats.ts"

/**
 * A replica's current roster, and whether the replica has finished taking over its ranges in it. See
 * `Placement`.
 */
const standing = struct({ roster, isFilled: flag })

export type RosterState = ValueOf<typeof standing>

/** One record of a leaderless replica's journal. */
export const LeaderlessJournalRecord = union(Format.LeaderlessRecord, {
  /**
   * Replaces the rows of these actors. A missing row means that the actor was handed off to its owners and
   * deleted here.
   */
  Rows: { position: varint, rows: list(pair(text, optional(bytes))) },
  Standing: { position: varint, standing },
  /** Updates to merge into the existing rows. Requires format 2. */
  Updates: { position: varint, updates: list(pair(text, bytes)) },
})

export type LeaderlessJournalRecord = ValueOf<typeof LeaderlessJournalRecord>

/** Checkpoint metadata stored alongside the rows. `root` is the digest of the rows. */
export const LeaderlessCheckpointHeader = union(Format.LeaderlessCheckpoint, {
  Header: { position: varint, standing, root: text },
})
