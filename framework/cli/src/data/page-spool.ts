import { asBuffer, pageKeyOf, type TableBinding } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import { openSqlite } from "@lockstep/runtime"
import { printable } from "../terminal.ts"
import { quoted } from "./value.ts"

interface ActorName {
  readonly type: string
  readonly key: string
}

/**
 * Keeps the pages of tables, and the rows that point to them, on disk until a snapshot is complete, because they arrive
 * in no order. The database has no name, and vanishes with the process. Keys are blobs, because they may contain NUL.
 */
export class PageSpool implements Disposable {
  readonly #database = openSqlite("")
  readonly #insertPage
  readonly #insertActor
  readonly #selectPage

  constructor() {
    this.#database.exec(`CREATE TABLE pages (key BLOB PRIMARY KEY, page BLOB);
      CREATE TABLE actors (name TEXT, row BLOB); BEGIN`)
    this.#insertPage = this.#database.prepare("INSERT INTO pages VALUES (?, ?)")
    this.#insertActor = this.#database.prepare("INSERT INTO actors VALUES (?, ?)")
    this.#selectPage = this.#database.prepare("SELECT page FROM pages WHERE key = ?")
  }

  addPage(pageKey: string, page: Uint8Array): void {
    this.#insertPage.run(Buffer.from(pageKey), page)
  }

  addActor(name: ActorName, row: Uint8Array): void {
    this.#insertActor.run(JSON.stringify(name), row)
  }

  *actors(): Generator<readonly [name: ActorName, row: Uint8Array]> {
    const query = this.#database.prepare("SELECT name, row FROM actors")
    for (const { name, row } of query.iterate()) yield [JSON.parse(String(name)), row as Uint8Array] // as `addActor` has stored it
  }

  /** Lets the tables of an actor read their entries. */
  bindingOf(actor: ActorName): TableBinding {
    const read = (tree: number, number: number): Buffer => {
      const page = this.#selectPage.get(Buffer.from(pageKeyOf(actor, tree, number)))?.["page"]
      if (page instanceof Uint8Array) return asBuffer(page)
      const problem = `the snapshot lacks a page of ${actor.type} ${quoted(actor.key)}.`
      throw new Failure("failed", printable(problem), "run lockstep doctor, and keep your backups")
    }
    return { read, charge: () => "a snapshot cannot be changed" }
  }

  [Symbol.dispose](): void {
    this.#database.close()
  }
}
