import { statSync, truncateSync } from "node:fs"
import { join } from "node:path"
import type { DatabaseSync } from "node:sqlite"
import { Journal, type ReplicaJournal, type JournalListener } from "./journal.ts"
import { isCorruption, openSqlite } from "./sqlite.ts"
import type { ReplicaLocation } from "../telemetry/replica-location.ts"
import { VolatileJournal } from "./volatile-journal.ts"
import { fileStemOf } from "./file-names.ts"
import { createPrivateFolder } from "./private-files.ts"

/**
 * Opens a replica's journal. If `dataDir` is set, the journal is stored on disk and locked against other
 * processes. Otherwise the journal stores nothing, so its records do not survive a restart.
 */
export function openJournal(
  of: ReplicaLocation & { readonly logId: string; readonly dataDir: string | undefined },
  listener: JournalListener,
): ReplicaJournal {
  const { dataDir } = of
  if (dataDir === undefined) return new VolatileJournal((write) => listener.onJournaled(write))
  const lock = acquireLock(dataDir, `${fileStemOf(of)}.lock`)
  try {
    return new LockedJournal(lock, dataDir, of, listener)
  } catch (cause) {
    lock.close()
    throw cause
  }
}

class LockedJournal extends Journal {
  readonly #lock: DatabaseSync

  constructor(lock: DatabaseSync, ...opening: ConstructorParameters<typeof Journal>) {
    super(...opening)
    this.#lock = lock
  }

  override async close(): Promise<void> {
    await super.close()
    this.#lock.close()
  }
}

const SQLITE_BUSY = 5

/**
 * Takes an exclusive file lock through SQLite. The lock is released on close or when the process exits.
 * Throws if another process holds it.
 *
 * This must be an operating system lock. Libraries such as proper-lockfile treat a lock as stale after a
 * timeout, which would let a second process write the journal of a replica that is only paused.
 */
function acquireLock(dataDir: string, name: string): DatabaseSync {
  createPrivateFolder(dataDir)
  const file = join(dataDir, name)
  const lock = openSqlite(file)
  try {
    lock.exec("BEGIN EXCLUSIVE")
    return lock
  } catch (cause) {
    lock.close()
    // The file is always empty. SQLite looks into it only if no other process holds the lock.
    if (isCorruption(cause) && statSync(file).size > 0) {
      truncateSync(file)
      return acquireLock(dataDir, name)
    }
    if (!(cause instanceof Error && "errcode" in cause && cause.errcode === SQLITE_BUSY)) throw cause
    throw new Error(
      `Another process is already running this replica with the data directory ${dataDir}. If that process is shutting down, retry after it has exited. Otherwise, give each replica its own dataDir.`,
      { cause },
    )
  }
}
