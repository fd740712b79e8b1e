import { ByteReader, ByteWriter, Malformed } from "@lockstep/core"
import { History } from "./history.ts"

/** What a replica has taken from the state of another one, because records did not reach back so far. It is written down at once, or not at all. */
export interface Join {
  /** Where it stands in the journal. */
  readonly position: number
  /** What the other one had seen. */
  readonly seen: History
  readonly ms: number
  /** Rows that differed, as the other one had them. */
  readonly rows: ReadonlyArray<readonly [id: string, bytes: Uint8Array]>
}

export function encodeJoin({ position, seen, ms, rows }: Join): Buffer {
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

/** Undefined for an entry of the journal that is a record. Throws {@link Malformed}. */
export function decodeJoin(bytes: Uint8Array): Join | undefined {
  if (bytes[0] !== JOIN) return undefined
  const reader = new ByteReader(bytes, 1)
  const join = {
    position: reader.varint(),
    seen: History.decode(reader),
    ms: reader.varint(),
    rows: Array.from(
      { length: reader.count() },
      () => [reader.string(), Buffer.from(reader.bytes())] as const,
    ),
  }
  if (join.position === 0) throw new Malformed("the journal begins at 1")
  reader.end()
  return join
}

const JOIN = 0x4a
