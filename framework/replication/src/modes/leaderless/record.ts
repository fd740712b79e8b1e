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
  type CodecValue,
  varint,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"

/**
 * Codec for a replica's current roster and its `isFilled` flag. The flag is true once the replica has copied
 * the data of the hash ranges that this roster assigns to it. See `Placement`.
 */
const standing = struct({ roster, isFilled: flag })

export type RosterState = CodecValue<typeof standing>

/** One record of a leaderless replica's journal. */
export const LeaderlessJournalRecord = union(WireFormatByte.LeaderlessRecord, {
  /**
   * A journal record that replaces the stored rows of the listed actors. An actor that is listed without a
   * row is deleted from this replica. This replica deletes an actor after handing it over to the replicas
   * that own it.
   */
  Rows: { position: varint, rows: list(pair(text, optional(bytes))) },
  Standing: { position: varint, standing },
  /**
   * A journal record with updates to merge into the existing rows. Only replicas that support version 2 of
   * the leaderless data format can read it.
   */
  Updates: { position: varint, updates: list(pair(text, bytes)) },
})

export type LeaderlessJournalRecord = CodecValue<typeof LeaderlessJournalRecord>

/** Checkpoint metadata stored alongside the rows. `root` is the digest of the rows. */
export const LeaderlessCheckpointHeader = union(WireFormatByte.LeaderlessCheckpoint, {
  Header: { position: varint, standing, root: text },
})
