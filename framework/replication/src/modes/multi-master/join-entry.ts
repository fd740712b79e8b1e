import { ByteReader, ByteWriter, Malformed } from "@lockstep/core"
import { CausalHistory } from "./causal-history.ts"

/**
 * A journal entry with state merged from a peer's checkpoint, used when the peer has discarded the records
 * that this replica is missing. A single entry makes the merge atomic.
 */
export interface JoinEntry {
  /** Position of this entry in the journal. */
  readonly position: number
  /** The records that the peer's checkpoint includes. */
  readonly seen: CausalHistory
  readonly ms: number
  /** The peer's version of each row that differed. */
  readonly rows: ReadonlyArray<readonly [id: string, bytes: Uint8Array]>
}

export function encodeJoinEntry({ position, seen, ms, rows }: JoinEntry): Buffer {
  const writer = new ByteWriter(64 * 1024)
  writer.byte(JOIN)
  writer.varint(position)
  seen.encode(writer)
  writer.varint(ms)
  writer.varint(rows.length)
  for (const [id, bytes] of rows) {
    writer.string(id)
    writer.bytes(bytes)
  }
  return writer.take()
}

/**
 * Decodes a join entry. Returns undefined if the journal entry is an ordinary record. Throws
 * {@link Malformed} if the bytes are invalid.
 */
export function decodeJoinEntry(bytes: Uint8Array): JoinEntry | undefined {
  if (bytes[0] !== JOIN) return undefined
  const reader = new ByteReader(bytes, 1)
  const join = {
    position: reader.varint(),
    seen: CausalHistory.decode(reader),
    ms: reader.varint(),
    rows: Array.from(
      { length: reader.count() },
      () => [reader.string(), Buffer.from(reader.bytes())] as const,
    ),
  }
  if (join.position === 0) throw new Malformed("join entry has position 0, but journal positions start at 1")
  reader.end()
  return join
}

const JOIN = 0x4a
