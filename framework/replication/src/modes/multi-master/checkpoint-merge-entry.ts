import {
  withValidation,
  copiedBytes,
  decode,
  encode,
  list,
  pair,
  text,
  varint,
  versionedStruct,
} from "@lockstep/core/codec"
import { WireFormatByte } from "../../wire/formats.ts"
import { type CausalHistory, causalHistoryCodec } from "./causal-history.ts"

/**
 * A journal entry with state merged from a peer's checkpoint, used when the peer has discarded the records
 * that this replica is missing. A single entry makes the merge atomic.
 */
export interface CheckpointMergeEntry {
  /** Position of this entry in the journal. */
  readonly position: number
  /** The records that the peer's checkpoint includes. */
  readonly seen: CausalHistory
  readonly ms: number
  /** The rows of the peer's checkpoint that differed from this replica's rows, with the peer's contents. */
  readonly rows: ReadonlyArray<readonly [id: string, bytes: Uint8Array]>
}

const codec = versionedStruct(WireFormatByte.MultiMasterJoinEntry, "join entry", {
  position: withValidation(
    varint,
    (position) => position > 0,
    "the journal entry for a merged peer checkpoint has position 0, but journal positions start at 1",
  ),
  seen: causalHistoryCodec,
  ms: varint,
  rows: list(pair(text, copiedBytes)),
})

export function encodeCheckpointMergeEntry(entry: CheckpointMergeEntry): Buffer {
  return encode(codec, entry)
}

/**
 * Decodes a journal entry that holds state merged from a peer's checkpoint. Returns undefined if the journal
 * entry is an ordinary record. Throws `Malformed` if the bytes are invalid.
 */
export function decodeCheckpointMergeEntry(bytes: Uint8Array): CheckpointMergeEntry | undefined {
  return bytes[0] === WireFormatByte.MultiMasterJoinEntry ? decode(codec, bytes) : undefined
}
