import { closeSync, constants, fsyncSync, openSync, renameSync, writeSync } from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { dirname } from "node:path"

/**
 * Whether files are opened with `O_DSYNC`, which makes each write durable on Linux. Using the flag avoids a
 * separate sync call, which would cost another round trip to the thread pool.
 */
const USES_DSYNC = process.platform === "linux"

/** Opens a file for use with {@link writeDurably}. */
export function openForDurableWrites(file: string, flags = 0): Promise<FileHandle> {
  return open(file, constants.O_RDWR | flags | (USES_DSYNC ? constants.O_DSYNC : 0))
}

/**
 * Writes `bytes` at offset `at` to a file opened with {@link openForDurableWrites}. Resolves when the data is
 * durable.
 */
export async function writeDurably(handle: FileHandle, bytes: Buffer, at: number): Promise<void> {
  for (let done = 0; done < bytes.length;) {
    const { bytesWritten } = await handle.write(bytes, done, bytes.length - done, at + done)
    done += bytesWritten
  }
  if (!USES_DSYNC) await handle.datasync()
}

/**
 * Synchronously fsyncs a file or directory. Syncing a directory makes its entries durable. Does nothing on
 * Windows, where a directory cannot be opened and the file system makes changes to file names durable by
 * itself.
 */
export function fsyncPath(file: string): void {
  if (process.platform === "win32") return
  const descriptor = openSync(file, "r")
  try {
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

/**
 * Atomically replaces a file's contents. The new contents are durable on return, and a crash leaves the old
 * ones intact.
 */
export function replaceFileAtomically(file: string, text: string): void {
  const unfinished = `${file}.new`
  const descriptor = openSync(unfinished, "w")
  try {
    writeSync(descriptor, text)
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
  renameSync(unfinished, file)
  fsyncPath(dirname(file))
}
