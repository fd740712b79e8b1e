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
  whole,
} from "../../wire/codec.ts"

/**
 * A replica's current roster, and whether the replica has finished taking over its ranges in it. See
 * `Placement`.
 */
const standing = struct({ roster, isFilled: flag })

export type Standing = ValueOf<typeof standing>

/** One record of a leaderless replica's journal. */
export const JournalRecord = union(0x71, {
  /**
   * Replaces the rows of these actors. A missing row means that the actor was handed off to its owners and
   * deleted here.
   */
  Rows: { position: whole, rows: list(pair(text, optional(bytes))) },
  Standing: { position: whole, standing },
  /** Updates to merge into the existing rows. Requires format 2. */
  Updates: { position: whole, updates: list(pair(text, bytes)) },
})

export type JournalRecord = ValueOf<typeof JournalRecord>

/** Checkpoint metadata stored alongside the rows. `root` is the digest of the rows. */
export const Header = union(0x72, { Header: { position: whole, standing, root: text } })
