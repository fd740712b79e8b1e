import { setTimeout as sleep } from "node:timers/promises"
import { DatabaseSync } from "node:sqlite"

/** A shipment in the carrier's database. */
export interface Booking {
  readonly id: string
  /** Number of booking requests with this ID. */
  readonly asked: number
}

/** The external system: a carrier that books shipments in its own database. */
export class Carrier implements Disposable {
  readonly #database: DatabaseSync

  constructor(file: string) {
    this.#database = new DatabaseSync(file)
    this.#database.exec(`
      PRAGMA busy_timeout = 5000;
      PRAGMA journal_mode = WAL;
      CREATE TABLE IF NOT EXISTS booking (id TEXT PRIMARY KEY, asked INTEGER NOT NULL) STRICT;
    `)
  }

  /** Books a shipment. Idempotent: repeating an ID books nothing new. */
  async book(id: string): Promise<void> {
    await sleep(1) // simulated network latency
    this.#database
      .prepare("INSERT INTO booking VALUES (?, 1) ON CONFLICT (id) DO UPDATE SET asked = asked + 1")
      .run(id)
  }

  bookings(): ReadonlyArray<Booking> {
    return this.#database
      .prepare("SELECT id, asked FROM booking ORDER BY rowid")
      .all()
      .map(({ id, asked }) => ({ id: String(id), asked: Number(asked) }))
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }
}

let connected: Carrier | undefined

/** Returns this process's connection to the carrier. `CARRIER` is the path of its database. */
export function carrier(): Carrier {
  return (connected ??= new Carrier(process.env["CARRIER"] ?? "carrier.sqlite"))
}
