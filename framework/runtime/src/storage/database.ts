import { existsSync, renameSync, rmSync, statSync } from "node:fs"
import type { DatabaseSync } from "node:sqlite"
import { sqlite } from "./sqlite.ts"

/** Shards are larger than rows: a page that holds less than four of them would leave much of itself empty. */
export type RowSize = "small" | "large"

/** The database of a store, which is made if it is not there. One that is there is looked at when it is read, not before. */
export function openDatabase(file: string, rows: RowSize): DatabaseSync {
  if (!existsSync(file) || statSync(file).size === 0) make(file, rows)
  return new (sqlite().DatabaseSync)(file)
}

/** Under another name until it is whole: a process that ends meanwhile leaves nothing that looks damaged. */
function make(file: string, rows: RowSize): void {
  const unfinished = `${file}.new`
  rmSync(unfinished, { force: true })
  // what is left of another file of this name would be taken for this one's
  for (const name of [unfinished, file])
    for (const ending of ["-wal", "-shm"]) rmSync(`${name}${ending}`, { force: true })
  const database = new (sqlite().DatabaseSync)(unfinished)
  try {
    database.exec(`
      PRAGMA page_size = ${rows === "small" ? 4096 : 16_384};
      PRAGMA journal_mode = WAL;
      CREATE TABLE checkpoint (seq INTEGER PRIMARY KEY, log TEXT NOT NULL, header BLOB NOT NULL);
      CREATE TABLE row (bucket INTEGER NOT NULL, id TEXT NOT NULL, seq INTEGER NOT NULL, bytes BLOB,
        PRIMARY KEY (bucket, id, seq)) WITHOUT ROWID;
      CREATE TABLE bucket (bucket INTEGER NOT NULL, seq INTEGER NOT NULL, digest TEXT NOT NULL,
        PRIMARY KEY (bucket, seq)) WITHOUT ROWID;
      CREATE TABLE staged (digest TEXT NOT NULL, id TEXT NOT NULL, bytes BLOB NOT NULL,
        PRIMARY KEY (digest, id)) WITHOUT ROWID;
    `)
  } finally {
    database.close()
  }
  renameSync(unfinished, file)
}
