import { gzipSync } from "node:zlib"

/** A file in a tar archive, or a folder if it has no `bytes`. It belongs to root and has no date. */
export interface ArchiveEntry {
  readonly path: string
  readonly mode: number
  readonly bytes?: Buffer
}

const BLOCK_BYTES = 512
const NAME_BYTES_MAX = 100

/** Compresses entries into a part of a `.tar.gz` file. Several archives can share one part. */
export function compressEntries(entries: ReadonlyArray<ArchiveEntry>): Buffer {
  return gzipSync(Buffer.concat(entries.flatMap(blocksOf)))
}

/** Joins parts into a `.tar.gz` file. gzip reads concatenated parts as one stream. */
export function archiveOf(...parts: ReadonlyArray<Buffer>): Buffer {
  return Buffer.concat([...parts, gzipSync(Buffer.alloc(2 * BLOCK_BYTES))])
}

function blocksOf({ path, mode, bytes }: ArchiveEntry): ReadonlyArray<Buffer> {
  const name = Buffer.from(path)
  // GNU's extension for long names, which every tar reads
  const longName =
    name.length > NAME_BYTES_MAX
      ? record("L", { path: "././@LongLink", mode, bytes: Buffer.from(`${path}\0`) })
      : []
  return [
    ...longName,
    ...record(bytes === undefined ? "5" : "0", { path, mode, bytes: bytes ?? Buffer.alloc(0) }),
  ]
}

function record(type: string, { path, mode, bytes }: Required<ArchiveEntry>): ReadonlyArray<Buffer> {
  const header = Buffer.alloc(BLOCK_BYTES)
  const writeOctal = (value: number, offset: number, digits: number): void =>
    void header.write(value.toString(8).padStart(digits, "0"), offset)
  header.write(path, 0, NAME_BYTES_MAX)
  writeOctal(mode, 100, 7)
  writeOctal(0, 108, 7) // user
  writeOctal(0, 116, 7) // group
  writeOctal(bytes.length, 124, 11)
  writeOctal(1, 136, 11) // modification time; tar warns about 0
  header.write(`${" ".repeat(8)}${type}`, 148) // the checksum counts its own field as spaces
  header.write("ustar  ", 257)
  writeOctal(
    header.reduce((sum, byte) => sum + byte, 0),
    148,
    7,
  )
  return [header, bytes, Buffer.alloc((BLOCK_BYTES - (bytes.length % BLOCK_BYTES)) % BLOCK_BYTES)]
}
