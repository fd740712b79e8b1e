import { readdirSync, rmSync, statfsSync } from "node:fs"
import { basename, dirname, join } from "node:path"

/** Journals and other partitions need some room on the same volume. A small volume keeps an eighth free. */
const RESERVED_BYTES_MAX = 64 * 1024 * 1024

/** Returns the bytes that a checkpoint file may still take on its volume. The result is negative on a full one. */
export function roomFor(file: string): number {
  const { bavail, blocks, bsize } = statfsSync(dirname(file))
  return blocks === 0 ? Infinity : bavail * bsize - Math.min(RESERVED_BYTES_MAX, (blocks * bsize) / 8)
}

/** Deletes the damaged databases that were put aside from `file`, and returns their paths. */
export function deleteDamagedCopiesOf(file: string): ReadonlyArray<string> {
  const copies = readdirSync(dirname(file))
    .filter((name) => name.startsWith(`${basename(file)}.damaged-at-`))
    .map((name) => join(dirname(file), name))
  for (const copy of copies) rmSync(copy, { force: true })
  return copies
}
