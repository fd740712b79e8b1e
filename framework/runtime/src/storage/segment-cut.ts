import { constants, readFileSync } from "node:fs"
import { readFile, rename } from "node:fs/promises"
import { decodeSegmentHeader, encodeSegmentHeader, framesOf } from "./segment.ts"
import { openForDurableWrites, writeDurably } from "./synced.ts"

/**
 * Atomically creates the segment file `to`, with the records of the segment `from` that start at position
 * `first`. The checksums continue, so later segments follow either file. Returns the new file's size.
 */
export async function copySegmentTail(
  from: { readonly file: string; readonly bytes: number },
  to: { readonly file: string; readonly first: number; readonly unfinished: string },
): Promise<number> {
  const bytes = (await readFile(from.file)).subarray(0, from.bytes)
  const before = frameBefore(bytes, to.first)
  if (before === undefined)
    throw new Error(`cannot cut the journal at position ${to.first}: ${from.file} is corrupt`)
  const header = encodeSegmentHeader({ logId: before.logId, first: to.first, chain: before.chain })
  const copy = Buffer.concat([header, bytes.subarray(before.end)])
  const handle = await openForDurableWrites(to.unfinished, constants.O_CREAT | constants.O_TRUNC)
  try {
    await writeDurably(handle, copy, 0)
  } finally {
    await handle.close()
  }
  await rename(to.unfinished, to.file)
  return copy.length
}

/** Whether `tail` is a result of `copySegmentTail` on `file`, which a crash has left in place. */
export function isCutFrom(tail: string, file: string): boolean {
  const header = decodeSegmentHeader(readFileSync(tail))
  const bytes = readFileSync(file)
  if (header === undefined || frameBefore(bytes, header.first + 1) === undefined) return false
  return frameBefore(bytes, header.first)?.chain === header.chain
}

function frameBefore(
  segment: Buffer,
  position: number,
): { readonly logId: string; readonly chain: number; readonly end: number } | undefined {
  const header = decodeSegmentHeader(segment)
  if (header === undefined) return undefined
  for (const frame of framesOf(segment, header))
    if (frame.position === position - 1) return { logId: header.logId, chain: frame.chain, end: frame.end }
  return undefined
}
