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

/** Whether the error comes from SQLite, for example for a corrupt database or a full disk. */
export function isSqliteError(cause: unknown): cause is Error & { readonly errcode: number } {
  return cause instanceof Error && "code" in cause && cause.code === "ERR_SQLITE_ERROR"
}

/** Whether an error of SQLite means that the file is damaged. A damaged integer may be too large for JavaScript. */
export function isCorruption(cause: unknown): cause is Error {
  if (isSqliteError(cause)) return CORRUPTION_CODES.has(cause.errcode)
  return cause instanceof Error && "code" in cause && cause.code === "ERR_OUT_OF_RANGE"
}

/**
 * SQLite result codes that indicate a damaged file: generic error, corrupt, not a database, unreadable
 * sectors and short read. Excludes full-disk and lock errors, which imply nothing about the contents.
 */
const CORRUPTION_CODES: ReadonlySet<number> = new Set([1, 11, 26, 266, 267, 522, 523, 779, 8458])
