import { decode, encode } from "@lockstep/core"
import { openSqlite } from "@lockstep/runtime"
import { EntrySpool } from "./entry-spool.ts"

/** A checked row. `target` is the index of its class, and `bytes` an encoded `OperatorCall` or a rescued row. */
export type SpooledRow = readonly [
  line: number,
  target: number,
  key: string,
  bytes: Uint8Array,
  kind?: "rescued",
]

/**
 * Keeps an import's rows on disk between their check and their sending, so that the input is read only once. The
 * database has no name, and vanishes with the process.
 */
export class Spool implements Disposable {
  readonly entries = new EntrySpool()
  readonly #database = openSqlite("")
  readonly #insert

  constructor() {
    this.#database.exec("CREATE TABLE chunks (rows BLOB, actors TEXT); BEGIN")
    this.#insert = this.#database.prepare("INSERT INTO chunks VALUES (?, ?)")
  }

  /** A chunk is one record, because a statement for each row would take longer than its check. */
  add(rows: ReadonlyArray<SpooledRow>): void {
    const actors = rows.map(([line, target, key]) => `"${line}":${JSON.stringify(`${target} ${key}`)}`)
    this.#insert.run(encode(rows), `{${actors.join()}}`)
  }

  /** Yields the first and the last line of each actor that has several. */
  *duplicates(): Generator<{ readonly first: number; readonly last: number; readonly key: string }> {
    const query = this.#database.prepare(`SELECT min(key + 0) AS first, max(key + 0) AS last, value
      FROM chunks, json_each(actors) GROUP BY value HAVING count(*) > 1 ORDER BY last`)
    for (const { first, last, value } of query.iterate())
      yield { first: Number(first), last: Number(last), key: String(value).replace(/^\d+ /, "") }
  }

  *chunks(): Generator<ReadonlyArray<SpooledRow>> {
    const query = this.#database.prepare("SELECT rows FROM chunks WHERE rowid = ?")
    for (let id = 1, bytes; (bytes = query.get(id)?.["rows"]) instanceof Uint8Array; id++)
      yield decode(bytes) as unknown as ReadonlyArray<SpooledRow> // as `add` has encoded them
  }

  [Symbol.dispose](): void {
    this.entries[Symbol.dispose]()
    this.#database.close()
  }
}
