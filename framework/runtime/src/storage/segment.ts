import zlib from "node:zlib"

const { crc32 } = zlib // a named import would fail on old Node versions before the version check runs

// Format of a journal segment file: a header, then one frame per record. Each frame's checksum is chained to
// the previous one, even across files. So stale bytes from an earlier, longer journal are never mistaken for
// the next record.

/** The header of a journal segment file. */
export interface SegmentHeader {
  readonly logId: string
  /** Position of the segment's first record. */
  readonly first: number
  /** Checksum of the record that precedes this segment. */
  readonly chain: number
}

/**
 * A journal record as stored in a segment file, with its position and checksum. The checksum (`chain`) also
 * covers the previous record's checksum.
 */
export interface JournalFrame {
  readonly position: number
  readonly record: Buffer
  readonly chain: number
  /** Byte offset of the next frame. */
  readonly end: number
}

export function encodeSegmentHeader({ logId, first, chain }: SegmentHeader): Buffer {
  const name = Buffer.from(logId)
  const bytes = Buffer.alloc(HEADER_BYTES + name.length)
  bytes.write(MAGIC, 0, "latin1")
  bytes.writeUIntLE(first, 8, POSITION_BYTES)
  bytes.writeUInt32LE(chain, 14)
  bytes.writeUInt16LE(name.length, 18)
  name.copy(bytes, HEADER_BYTES)
  bytes.writeUInt32LE(crc32(bytes.subarray(8)), 4)
  return bytes
}

/** Parses a segment header. Returns undefined if it is torn or corrupt. */
export function decodeSegmentHeader(bytes: Buffer): (SegmentHeader & { readonly end: number }) | undefined {
  if (bytes.length < HEADER_BYTES || bytes.toString("latin1", 0, 4) !== MAGIC) return undefined
  const end = HEADER_BYTES + bytes.readUInt16LE(18)
  if (end > bytes.length || crc32(bytes.subarray(8, end)) !== bytes.readUInt32LE(4)) return undefined
  return {
    logId: bytes.toString("utf8", HEADER_BYTES, end),
    first: bytes.readUIntLE(8, POSITION_BYTES),
    chain: bytes.readUInt32LE(14),
    end,
  }
}

/**
 * Encodes records as frames, starting at position `from`. Returns the bytes and the last frame's checksum.
 */
export function encodeFrames(
  records: ReadonlyArray<Uint8Array>,
  from: number,
  chain: number,
): { readonly bytes: Buffer; readonly chain: number } {
  const length = records.reduce((sum, record) => sum + FRAME_BYTES + record.length, 0)
  const bytes = Buffer.allocUnsafe(length)
  let at = 0
  let last = chain
  for (const [index, record] of records.entries()) {
    bytes.writeUInt32LE(record.length, at + 4)
    bytes.writeUIntLE(from + index, at + 8, POSITION_BYTES)
    bytes.set(record, at + FRAME_BYTES)
    last = crc32(bytes.subarray(at + 4, at + FRAME_BYTES + record.length), last)
    bytes.writeUInt32LE(last, at)
    at += FRAME_BYTES + record.length
  }
  return { bytes, chain: last }
}

/** Iterates over a segment's frames, stopping at the first torn or corrupt one. */
export function* framesOf(
  bytes: Buffer,
  header: SegmentHeader & { readonly end: number },
): Generator<JournalFrame, void> {
  let { first: position, chain, end: at } = header
  while (at + FRAME_BYTES <= bytes.length) {
    const end = at + FRAME_BYTES + bytes.readUInt32LE(at + 4)
    if (end > bytes.length || bytes.readUIntLE(at + 8, POSITION_BYTES) !== position) return
    chain = crc32(bytes.subarray(at + 4, end), chain)
    if (chain !== bytes.readUInt32LE(at)) return
    yield { position, record: bytes.subarray(at + FRAME_BYTES, end), chain, end }
    position++
    at = end
  }
}

/**
 * Returns true if the bytes in `rest` are an unfinished write, which was never acknowledged. Returns false if
 * they may be an acknowledged record that was damaged later.
 *
 * `rest` holds the bytes after the last intact record of a journal file. `next.position` is the position
 * expected for the next record. `next.chain` is the checksum of the last intact record.
 */
export function isTornWrite(rest: Buffer, next: Pick<JournalFrame, "position" | "chain">): boolean {
  if (rest.length < FRAME_BYTES || rest.every((byte) => byte === 0)) return true
  if (rest.readUIntLE(8, POSITION_BYTES) !== next.position) return false
  if (FRAME_BYTES + rest.readUInt32LE(4) <= rest.length) return false
  // Rule out a corrupt length field. In that case another frame follows, or the rest is one intact record.
  const successor = Buffer.alloc(POSITION_BYTES)
  successor.writeUIntLE(next.position + 1, 0, POSITION_BYTES)
  const { chain } = encodeFrames([rest.subarray(FRAME_BYTES)], next.position, next.chain)
  return !rest.includes(successor, FRAME_BYTES) && chain !== rest.readUInt32LE(0)
}

const MAGIC = "LSJ1"
const POSITION_BYTES = 6
/**
 * Size of the fixed part of a segment header. That part holds the magic number, the header's checksum, the
 * first record's position, the previous record's checksum, and the length of the log id.
 */
const HEADER_BYTES = 20
/** Size of a frame header: checksum, record length and position. */
const FRAME_BYTES = 14
