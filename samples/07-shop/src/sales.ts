import { DatabaseSync } from "node:sqlite"
import type { OrderEvent } from "./checkout.ts"

/** The events of one shopper with one status. */
export interface Tally {
  readonly count: number
  readonly cents: number
}

/**
 * The read model: it counts the orders' events in SQLite. A lost or repeated event would make a sum wrong, so
 * each event is stored in one transaction with its cursor.
 */
export class Sales implements Disposable {
  readonly #database: DatabaseSync

  constructor(file: string) {
    this.#database = new DatabaseSync(file)
    this.#database.exec(`
      PRAGMA busy_timeout = 5000;
      PRAGMA journal_mode = WAL;
      CREATE TABLE IF NOT EXISTS progress (id INTEGER PRIMARY KEY, cursor TEXT NOT NULL) STRICT;
      CREATE TABLE IF NOT EXISTS tally (
        owner TEXT, status TEXT, count INTEGER NOT NULL, cents INTEGER NOT NULL, PRIMARY KEY (owner, status)
      ) STRICT;
    `)
  }

  /** The cursor of the last event that is counted. Undefined before the first. */
  get cursor(): string | undefined {
    const row = this.#database.prepare("SELECT cursor FROM progress").get()
    return row && String(row["cursor"])
  }

  add({ owner, status, cents }: OrderEvent, cursor: string): void {
    this.#database.exec("BEGIN IMMEDIATE")
    this.#database
      .prepare(
        `INSERT INTO tally VALUES (?, ?, 1, ?)
         ON CONFLICT DO UPDATE SET count = count + 1, cents = cents + excluded.cents`,
      )
      .run(owner, status, cents)
    this.#database.prepare("REPLACE INTO progress VALUES (1, ?)").run(cursor)
    this.#database.exec("COMMIT")
  }

  tallyOf(owner: string, status: OrderEvent["status"]): Tally {
    const row = this.#database
      .prepare("SELECT * FROM tally WHERE owner = ? AND status = ?")
      .get(owner, status)
    return { count: Number(row?.["count"] ?? 0), cents: Number(row?.["cents"] ?? 0) }
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }
}
