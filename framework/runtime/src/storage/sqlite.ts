import type { DatabaseSync } from "node:sqlite"

/**
 * Makes SQLite flush the drive's own cache on macOS, where `fsync` alone does not survive a power failure.
 * Other systems ignore these settings. They last for one connection, and do not read the file.
 */
export const FULL_FSYNC_SQL = "PRAGMA fullfsync = ON; PRAGMA checkpoint_fullfsync = ON"

/** Opens a database. Loads `node:sqlite` on first use, so processes that only run clients never load it. */
export function openSqlite(file: string, options: { readonly readOnly?: boolean } = {}): DatabaseSync {
  const database = new (process.getBuiltinModule("node:sqlite").DatabaseSync)(file, options)
  database.exec(FULL_FSYNC_SQL)
  return database
}
