import { closeSync, constants, fsyncSync, openSync, renameSync, statSync, writeFileSync } from "node:fs"
import { type FileHandle, open } from "node:fs/promises"
import { dirname } from "node:path"
import { PRIVATE_FILE_MODE } from "./private-files.ts"

/**
 * Whether files are opened with `O_DSYNC`, which makes each write durable on Linux. Using the flag avoids a
 * separate sync call, which would cost another round trip to the thread pool.
 */
const USES_DSYNC = process.platform === "linux"

/** Opens a file for use with {@link writeDurably}. */
export function openForDurableWrites(file: string, flags = 0): Promise<FileHandle> {
  return open(file, constants.O_RDWR | flags | (USES_DSYNC ? constants.O_DSYNC : 0), PRIVATE_FILE_MODE)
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
 * Synchronously fsyncs a file or directory. Syncing a directory makes its entries durable. Windows cannot
 * sync a directory, and syncs a file only if it is open for writing.
 */
export function fsyncPath(file: string): void {
  const isWindows = process.platform === "win32"
  if (isWindows && statSync(file).isDirectory()) return
  const descriptor = openSync(file, isWindows ? "r+" : "r")
  try {
    fsyncSync(descriptor)
  } finally {
    closeSync(descriptor)
  }
}

/** Makes a directory's entries durable, without blocking. Does nothing on Windows, which has no such call. */
export async function fsyncDirectory(directory: string): Promise<void> {
  if (process.platform === "win32") return
  const handle = await open(directory, "r")
  try {
    await handle.sync()
  } finally {
    await handle.close()
  }
}

/**
 * Atomically replaces a file's contents. The new contents are durable on return, and a crash or a full disk leaves
 * the old ones intact.
 */
export function replaceFileAtomically(file: string, text: string): void {
  const unfinished = `${file}.new`
  writeFileSync(unfinished, text, { flush: true, mode: PRIVATE_FILE_MODE })
  renameSync(unfinished, file)
  fsyncPath(dirname(file))
}
