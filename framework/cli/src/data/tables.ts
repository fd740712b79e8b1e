import type { DatabaseSync, SQLInputValue, StatementSync } from "node:sqlite"
import { OpaqueValue } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import { isOmitted, stringifyJson, toJson, treesOf } from "@lockstep/runtime/dynamic"
import { type ClassFields, findClassName } from "./class-fields.ts"
import type { Snapshot, SnapshotActor } from "./snapshot.ts"

/** SQLite allows 2,000 columns. */
const FIELDS_MAX = 1990

/** Writes one table per class. `classes` get one even without actors; by default, all do. */
export async function writeTables(
  database: DatabaseSync,
  snapshot: Pick<Snapshot, "classes" | "classNames">,
  chunks: AsyncIterable<ReadonlyArray<SnapshotActor>>,
  classes: ReadonlyArray<string> = snapshot.classNames,
): Promise<void> {
  const tables = new Map<string, Table>()
  const taken = new Set<string>()
  const tableOf = (type: string): Table => {
    const known = tables.get(type)
    if (known !== undefined) return known
    const short = shortNameOf(type)
    const name = claim(taken, findClassName(snapshot.classNames, short) === type ? short : type)
    const table = new Table(database, name, snapshot.classes.get(type))
    if (name === short && short !== type)
      database.exec(`CREATE VIEW ${identifier(claim(taken, type))} AS SELECT * FROM ${identifier(name)}`)
    tables.set(type, table)
    return table
  }
  database.exec("BEGIN")
  for await (const chunk of chunks) for (const actor of chunk) tableOf(actor.type).insert(actor)
  for (const type of classes) tableOf(type)
  database.exec("COMMIT")
}

export function shortNameOf(type: string): string {
  return type.slice(type.lastIndexOf("/") + 1)
}

/** Returns the column of each field. */
export function columnsOf(fields: ReadonlyArray<string>): ReadonlyArray<string> {
  const taken = new Set(["key"])
  return fields.map((name) => claim(taken, name.replaceAll("\0", "")))
}

/** Appends `_` to a name until it is free. SQLite ignores the case of names. */
export function claim(taken: Set<string>, wanted: string): string {
  let name = wanted
  while (taken.has(name.toLowerCase())) name += "_"
  taken.add(name.toLowerCase())
  return name
}

/** Gains a column when an actor has a field that a new actor lacks. Columns have no affinity, so text stays text. */
class Table {
  readonly #database: DatabaseSync
  readonly #name: string
  readonly #version: number | undefined
  readonly #fields = new Set<string>()
  #insert: StatementSync | undefined

  constructor(database: DatabaseSync, name: string, fields: ClassFields | undefined) {
    this.#database = database
    this.#name = identifier(name)
    this.#version = fields?.version
    database.exec(`CREATE TABLE ${this.#name} (key TEXT NOT NULL)`)
    for (const field of fields?.names ?? []) this.#addColumn(field)
  }

  insert({ key, version = this.#version, fields: own }: SnapshotActor): void {
    const fields = treesOf(version === this.#version ? own : { ...own, _version: version })
    for (const name in fields) if (!this.#fields.has(name)) this.#addColumn(name)
    this.#insert ??= this.#database.prepare(
      `INSERT INTO ${this.#name} VALUES (?${", ?".repeat(this.#fields.size)})`,
    )
    const values: Array<SQLInputValue> = [key]
    for (const name of this.#fields)
      values.push(Object.hasOwn(fields, name) ? sqlValueOf(Reflect.get(fields, name)) : null)
    this.#insert.run(...values)
  }

  #addColumn(field: string): void {
    if (this.#fields.add(field).size > FIELDS_MAX)
      throw new Failure(
        "refused",
        `the actors of ${this.#name} have more than ${FIELDS_MAX} fields.`,
        "export them as JSON Lines",
      )
    this.#database.exec(
      `ALTER TABLE ${this.#name} ADD ${identifier(columnsOf([...this.#fields]).at(-1) ?? "")}`,
    )
    this.#insert = undefined
  }
}

function sqlValueOf(value: unknown): SQLInputValue {
  if (value instanceof OpaqueValue && !isOmitted(value)) return sqlValueOf(value.data)
  if (value === null || value === undefined) return null
  if (typeof value === "string" || value instanceof Uint8Array) return value
  if (typeof value === "boolean") return BigInt(value)
  if (typeof value === "bigint") return BigInt.asIntN(64, value) === value ? value : String(value)
  if (typeof value === "number")
    return Number.isSafeInteger(value) && !Object.is(value, -0) ? BigInt(value) : value // SQLite stores NaN as NULL
  return value instanceof Date ? value.toJSON() : stringifyJson(toJson(value, { exact: true, bare: true }))
}

function identifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`
}
