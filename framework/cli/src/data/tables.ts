import type { DatabaseSync, SQLInputValue, StatementSync } from "node:sqlite"
import { OpaqueValue, type TableKey } from "@lockstep/core"
import { Failure } from "@lockstep/operator/text"
import { isOmitted, stringifyJson, toJson, treeOf, treesOf } from "@lockstep/runtime/dynamic"
import { findClassName } from "./class-fields.ts"
import type { Snapshot, SnapshotActor } from "./snapshot.ts"
import { type Fields, splitTables, typeOf } from "./value.ts"

/** SQLite allows 2,000 columns. */
const FIELDS_MAX = 1990

/** The properties of entries beyond this number are only in `value`. They may be the keys of a dictionary. */
const PROPERTY_COLUMNS_MAX = 100

/**
 * Writes one table per class, and one per field that is a `Table`. `classes` get theirs even without actors; by default,
 * all do. With a `query` in lower case, only the fields that it may name get their entries.
 */
export async function writeTables(
  database: DatabaseSync,
  snapshot: Pick<Snapshot, "classes" | "classNames">,
  chunks: AsyncIterable<ReadonlyArray<SnapshotActor>>,
  classes: ReadonlyArray<string> = snapshot.classNames,
  query?: string,
): Promise<void> {
  const [tables, taken] = [new Map<string, SqlTable>(), new Set<string>()]
  const tableOf = (type: string, field?: string): SqlTable => {
    const suffix = field === undefined ? "" : `.${field.replaceAll("\0", "")}`
    const known = tables.get(`${type}\0${suffix}`)
    if (known !== undefined) return known
    const [short, declared] = [shortNameOf(type), snapshot.classes.get(type)]
    const name = claim(taken, (findClassName(snapshot.classNames, short) === type ? short : type) + suffix)
    const plain = declared?.names.filter((one) => !declared.tables.includes(one)) ?? []
    const table = new SqlTable(database, name, field === undefined ? plain : ["entry", "value"])
    if (name === short + suffix && short !== type)
      database.exec(
        `CREATE VIEW ${identifier(claim(taken, type + suffix))} AS SELECT * FROM ${identifier(name)}`,
      )
    tables.set(`${type}\0${suffix}`, table)
    return table
  }
  database.exec("BEGIN")
  for await (const chunk of chunks)
    for (const { type, key, version, fields } of chunk) {
      const own = splitTables(fields)
      const isCurrent = version === undefined || version === snapshot.classes.get(type)?.version
      tableOf(type).insert(key, treesOf(isCurrent ? own.plain : { ...own.plain, _version: version }))
      for (const [field, entries] of own.tables) {
        const table = tableOf(type, field)
        if (query?.includes(`.${field.toLowerCase().replaceAll('"', '""')}`) === false) continue
        for (const [entry, value] of entries) table.insert(key, entryCellsOf(entry, treeOf(value), table))
      }
    }
  for (const type of classes) {
    tableOf(type)
    for (const field of snapshot.classes.get(type)?.tables ?? []) tableOf(type, field)
  }
  database.exec("COMMIT")
}

/** A plain object also gets a column for each property. */
function entryCellsOf(entry: TableKey, value: unknown, { fields }: SqlTable): Fields {
  const cells: Fields = Object.assign(Object.create(null), { entry, value })
  if (typeOf(value) !== "Object") return cells
  let room = PROPERTY_COLUMNS_MAX + 2 - fields.size
  for (const [property, cell] of Object.entries(Object(value))) {
    const name = /^(entry|value)_*$/.test(property) ? `${property}_` : property
    if (fields.has(name) || room-- > 0) cells[name] = cell
  }
  return cells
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
class SqlTable {
  readonly #database: DatabaseSync
  readonly #name: string
  readonly #fields = new Set<string>()
  #insert: StatementSync | undefined

  constructor(database: DatabaseSync, name: string, fields: ReadonlyArray<string>) {
    this.#database = database
    this.#name = identifier(name)
    database.exec(`CREATE TABLE ${this.#name} (key TEXT NOT NULL)`)
    for (const field of fields) this.#addColumn(field)
  }

  get fields(): ReadonlySet<string> {
    return this.#fields
  }

  /** The fields must be trees. */
  insert(key: string, fields: Fields): void {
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
