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

/** The roster that a replica follows, and whether it is filled: see `Placement`. */
const standing = struct({ roster, isFilled: flag })

export type Standing = ValueOf<typeof standing>

/** What stands at a position of the journal. */
export const JournalRecord = union(0x71, {
  /** Actors are like this from here on; one without a row was handed to its owners. */
  Rows: { position: whole, rows: list(pair(text, optional(bytes))) },
  Standing: { position: whole, standing },
  /** Since format 2: updates to join with the rows before them. */
  Updates: { position: whole, updates: list(pair(text, bytes)) },
})

export type JournalRecord = ValueOf<typeof JournalRecord>

/** What a checkpoint holds beside rows. `root`: their digest. */
export const Header = union(0x72, { Header: { position: whole, standing, root: text } })
