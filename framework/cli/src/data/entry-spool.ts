import type { StatementSync } from "node:sqlite"
import type { EntriesCall } from "@lockstep/actor"
import { asBuffer, decodeKey, encodeKey } from "@lockstep/core"
import { openSqlite } from "@lockstep/runtime"

export type EncodedEntry = EntriesCall[1][number]

/** An actor of an import. `target` is the index of its class. */
export type ActorId = readonly [target: number, key: string]

/** A table that an actor's line lists. `destination` is its name after the migrations, unless they drop it. */
export interface ListedTable {
  readonly name: string
  readonly size: number
  readonly destination: string | undefined
}

/** A table whose lines differ from what its actor's line lists. */
interface Mismatch {
  readonly actor: ActorId
  readonly name: string
  readonly line: number
  /** Undefined if no line lists the table. */
  readonly listed: number | undefined
  readonly found: number
}

/** Keeps a call short, and far below the limit of changed pages. */
export const CALL_ENTRIES_MAX = 2048

const ENTRY_OVERHEAD_BYTES = 24

/** Keeps an import's entries on disk, sorted by actor, table and key, so that its lines may have any order. */
export class EntrySpool implements Disposable {
  /** True until a line has listed a table, or holds an entry. */
  isEmpty = true
  readonly #database = openSqlite("")
  readonly #statements = new Map<string, StatementSync>()

  constructor() {
    this.#database.exec(`CREATE TABLE actors (actor TEXT PRIMARY KEY) WITHOUT ROWID;
      CREATE TABLE listed (actor, name, line, size, destination, PRIMARY KEY (actor, name)) WITHOUT ROWID;
      CREATE TABLE entries (actor, name, key, line, value, PRIMARY KEY (actor, name, key)) WITHOUT ROWID; BEGIN`)
  }

  /** Returns false if the actor has been added before. */
  addActor(id: ActorId, line: number, tables: ReadonlyArray<ListedTable>): boolean {
    const actor = JSON.stringify(id)
    this.isEmpty &&= tables.length === 0
    for (const { name, size, destination = null } of tables)
      this.#sql("INSERT OR IGNORE INTO listed VALUES (?, ?, ?, ?, ?)").run(
        actor,
        name,
        line,
        size,
        destination,
      )
    return this.#sql("INSERT OR IGNORE INTO actors VALUES (?)").run(actor).changes > 0
  }

  /** Returns the earlier line that has the same entry, if there is one. */
  addEntry(id: ActorId, line: number, [name, key, value]: EncodedEntry): number | undefined {
    const place = [JSON.stringify(id), name, Buffer.from(encodeKey(key) ?? "", "latin1")]
    this.isEmpty = false
    const { changes } = this.#sql("INSERT OR IGNORE INTO entries VALUES (?, ?, ?, ?, ?)").run(
      ...place,
      line,
      value,
    )
    if (changes > 0) return undefined
    return Number(
      this.#sql("SELECT line FROM entries WHERE (actor, name, key) = (?, ?, ?)").get(...place)?.["line"],
    )
  }

  *mismatches(): Generator<Mismatch> {
    const query = this.#sql(`SELECT actor, name, coalesce(line, first) AS line, size, found
      FROM (SELECT actor, name, min(line) AS first, count(*) AS found FROM entries GROUP BY actor, name)
      FULL JOIN listed USING (actor, name) WHERE size IS NOT coalesce(found, 0)`)
    for (const { actor, name, line, size, found } of query.iterate())
      yield {
        actor: JSON.parse(String(actor)),
        name: String(name),
        line: Number(line),
        listed: size === null ? undefined : Number(size),
        found: Number(found),
      }
  }

  /** Returns the sizes that the actor's line lists, by the present names of the tables. */
  sizesOf(id: ActorId): ReadonlyMap<string, number> {
    const query = this.#sql("SELECT destination, size FROM listed WHERE actor = ? AND destination NOT NULL")
    return new Map(
      query.all(JSON.stringify(id)).map(({ destination, size }) => [String(destination), Number(size)]),
    )
  }

  /** Yields an actor's entries under the present names of their tables, in portions for one call each. */
  *entriesOf(id: ActorId, bytesMax: number): Generator<ReadonlyArray<EncodedEntry>> {
    const query = this.#sql(`SELECT name, key, value, size, coalesce(destination, name) AS destination
      FROM entries LEFT JOIN listed USING (actor, name)
      WHERE actor = ? AND (name, key) > (?, ?) AND (size IS NULL OR destination NOT NULL) ORDER BY name, key`)
    let [last, position]: [readonly [string, Buffer], number] = [["", Buffer.of(0)], 0]
    for (;;) {
      const entries: Array<EncodedEntry> = []
      let bytes = 0
      // Other actors use the statement between two portions.
      for (const row of query.iterate(JSON.stringify(id), ...last)) {
        const [name, table] = [String(row["name"]), String(row["destination"])]
        const [key, value] = [asBuffer(row["key"] as Uint8Array), row["value"] as Uint8Array] // as they were added
        bytes += Buffer.byteLength(table) + key.length + value.length + ENTRY_OVERHEAD_BYTES
        if (entries.length === CALL_ENTRIES_MAX || (entries.length > 0 && bytes > bytesMax)) break
        if (name !== last[0]) position = 0
        const entry = [table, decodeKey(key.toString("latin1")), value] as const
        entries.push(row["size"] === null ? entry : [...entry, position++])
        last = [name, key]
      }
      if (entries.length === 0) return
      yield entries
    }
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }

  #sql(text: string): StatementSync {
    const statement = this.#statements.get(text) ?? this.#database.prepare(text)
    this.#statements.set(text, statement)
    return statement
  }
}
