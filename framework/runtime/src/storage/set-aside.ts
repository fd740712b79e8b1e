import { existsSync, readdirSync, renameSync, rmSync } from "node:fs"
import { dirname, join } from "node:path"
import { fsyncPath } from "./synced.ts"
import { createPrivateFile } from "./private-files.ts"

/**
 * A file and the id of the log that the file belongs to. `logId` is undefined if the id cannot be read from
 * the file.
 */
export interface FileWithLogId {
  readonly file: string
  readonly logId: string | undefined
}

/**
 * Renames the files that belong to a log other than `logId`, so that the replica ignores them. Restores the
 * files of `logId` that were renamed this way earlier. This preserves data if a replica is started against
 * the wrong NATS servers. Renamed files remain until an operator deletes them. `isOurs` selects the file
 * names that may be restored. Returns whether any file was moved.
 */
export function swapInDataFilesForLogId(
  directory: string,
  files: ReadonlyArray<FileWithLogId>,
  logId: string,
  isOurs: (name: string) => boolean,
): boolean {
  const others = files.filter((file) => file.logId !== undefined && file.logId !== logId)
  const aside = readdirSync(directory).flatMap((entry) => {
    const [name = "", of] = entry.split(ASIDE_SUFFIX)
    return of !== undefined && isOurs(name) ? [{ entry: join(directory, entry), name, logId: of }] : []
  })
  const back = aside.filter((file) => file.logId === logId)
  for (const { file, logId: of } of others) renameSync(file, `${file}${ASIDE_SUFFIX}${of}`)
  for (const { entry, name } of back) renameSync(entry, join(directory, name))
  return others.length + back.length > 0
}

const ASIDE_SUFFIX = ".of-"

/**
 * Creates the file `copy` atomically with `write`, and returns its path. An existing copy is therefore complete, and
 * stays unchanged. Throws on a disk error, and leaves no partial file.
 */
export function createCopy(copy: string, write: (unfinished: string) => void): string {
  if (existsSync(copy)) return copy
  const unfinished = `${copy}.new`
  rmSync(unfinished, { force: true })
  try {
    createPrivateFile(unfinished)
    write(unfinished)
    fsyncPath(unfinished)
    renameSync(unfinished, copy)
  } finally {
    rmSync(unfinished, { force: true })
  }
  fsyncPath(dirname(copy))
  return copy
}
