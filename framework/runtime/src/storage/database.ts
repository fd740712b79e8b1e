import { existsSync, renameSync, rmSync, statSync } from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import { openSqlite } from "./sqlite.ts"
import { createPrivateFile } from "./private-files.ts"

/**
 * The typical size of the rows in a checkpoint database, which determines the SQLite page size. A database of
 * erasure-coded shards uses `"large"`, because a page that fits fewer than four rows wastes much of its
 * space.
 */
export type RowSizeCategory = "small" | "large"

export function pageBytesOf(rows: RowSizeCategory): number {
  return rows === "small" ? 4096 : 16_384
}

/**
 * Opens a checkpoint database, creating it if necessary. An existing file is not validated until it is read.
 */
export function openDatabase(file: string, rows: RowSizeCategory): DatabaseSync {
  if (!existsSync(file) || statSync(file).size === 0) createDatabase(file, rows)
  return openSqlite(file)
}

/**
 * Creates the database under a temporary name and then renames it, so a crash leaves no file that looks
 * corrupt.
 *
 * The tables that hold rows' bytes have rowids, so their keys are in a separate index. Without rowids, SQLite would read
 * every large row that a search passes, and would give each row above a quarter of a page a page of its own.
 */
function createDatabase(file: string, rows: RowSizeCategory): void {
  const unfinished = `${file}.new`
  rmSync(unfinished, { force: true })
  // Remove leftover WAL files, which SQLite would apply to the new database.
  for (const name of [unfinished, file])
    for (const ending of ["-wal", "-shm"]) rmSync(`${name}${ending}`, { force: true })
  createPrivateFile(unfinished)
  const database = openSqlite(unfinished)
  try {
    database.exec(`
      PRAGMA page_size = ${pageBytesOf(rows)};
      PRAGMA auto_vacuum = INCREMENTAL;
      PRAGMA journal_mode = WAL;
      CREATE TABLE checkpoint (seq INTEGER PRIMARY KEY, log TEXT NOT NULL, header BLOB NOT NULL, checksum INTEGER);
      CREATE TABLE row (bucket INTEGER NOT NULL, id TEXT NOT NULL, seq INTEGER NOT NULL, bytes BLOB,
        PRIMARY KEY (bucket, id, seq));
      CREATE TABLE bucket (bucket INTEGER NOT NULL, seq INTEGER NOT NULL, digest TEXT NOT NULL,
        PRIMARY KEY (bucket, seq)) WITHOUT ROWID;
      CREATE TABLE staged (digest TEXT NOT NULL, id TEXT NOT NULL, bytes BLOB NOT NULL,
        PRIMARY KEY (digest, id));
    `)
  } finally {
    database.close()
  }
  renameSync(unfinished, file)
}

/** Deletes a closed database, with the files that SQLite keeps beside it. */
export function removeDatabase(file: string): void {
  for (const ending of ["", "-wal", "-shm", "-journal"]) rmSync(`${file}${ending}`, { force: true })
}
