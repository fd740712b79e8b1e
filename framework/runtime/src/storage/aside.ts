import { readdirSync, renameSync } from "node:fs"
import { join } from "node:path"

/** A file, and the id of the log that it belongs to, where that can be read. */
export interface Owned {
  readonly file: string
  readonly logId: string | undefined
}

/**
 * Puts aside what is of another log, and back what was put aside of this one: a replica may be started with the address of other servers, once. It stays there until
 * an operator removes it. `isOurs` says whether a name is that of such a file. Yields whether anything was moved.
 */
export function exchange(
  directory: string,
  files: ReadonlyArray<Owned>,
  logId: string,
  isOurs: (name: string) => boolean,
): boolean {
  const others = files.filter((file) => file.logId !== undefined && file.logId !== logId)
  const aside = readdirSync(directory).flatMap((entry) => {
    const [name = "", of] = entry.split(MARK)
    return of !== undefined && isOurs(name) ? [{ entry: join(directory, entry), name, logId: of }] : []
  })
  const back = aside.filter((file) => file.logId === logId)
  for (const { file, logId: of } of others) renameSync(file, `${file}${MARK}${of}`)
  for (const { entry, name } of back) renameSync(entry, join(directory, name))
  return others.length + back.length > 0
}

const MARK = ".of-"
