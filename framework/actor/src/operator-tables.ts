import {
  type CanonicalValue,
  copyOfTable,
  decode,
  decodeKey,
  decodeTableValue,
  encode,
  Malformed,
  Table,
  type TableKey,
  tableOf,
  undoingReasonOf,
  tablesIn,
  tableSlotOf,
  type ValueForm,
} from "@lockstep/core"
import type { ActorDefinition } from "./actor-class.ts"
import { Refusal } from "./admission.ts"
import { FrozenActor } from "./row.ts"

// Replicas vote on the results and the refusal details in this file. Change them only with `SEMANTICS_VERSION`.

/**
 * Sets entries of an existing actor, all or none. `"create"` keeps the entries that exist, and `"check"` needs no actor.
 *
 * An import of a whole table gives its size, and the position of each entry. `"create"` then only continues a table that
 * holds exactly the earlier entries, as after an interruption. Any other table has other values, and the result is `"kept"`.
 */
export type EntriesCall = readonly [
  action: "entries",
  entries: ReadonlyArray<
    readonly [table: string, key: TableKey, encodedValue: Uint8Array, position?: number]
  >,
  version: number,
  how: "check" | "create" | "overwrite",
  sizes?: ReadonlyMap<string, number>,
]

type Fields = { readonly [field: string]: CanonicalValue }
type AnyTable = Table<TableKey, unknown>

/** Leaves the keys to the table, which says what is wrong with one. */
export function isEntriesCall([, entries, version, how, sizes = new Map()]: ReadonlyArray<unknown>): boolean {
  return (
    Array.isArray(entries) &&
    entries.every(
      (one) => Array.isArray(one) && typeof one[0] === "string" && one[2] instanceof Uint8Array,
    ) &&
    Number.isSafeInteger(version) &&
    (how === "check" || how === "create" || how === "overwrite") &&
    sizes instanceof Map &&
    sizes.values().every(Number.isSafeInteger)
  )
}

/** Sets the entries in copies of the actor's tables. `fields` has the copies, and is undefined if none has changed. */
export function setEntries(
  definition: ActorDefinition,
  form: ValueForm,
  actor: object | undefined,
  [, entries, version, how, sizes]: EntriesCall,
): { readonly fields?: Fields; readonly hasKept: boolean } | Refusal {
  if (!definition.hasTables) return invalid(NO_TABLES)
  if (version !== definition.version)
    return invalid(`the class has version ${definition.version}, but the entries are of version ${version}`)
  if (how !== "check" && actor === undefined) return invalid("the actor does not exist")
  if (actor instanceof FrozenActor) return new Refusal("StateUnsupported", actor.reason)
  const [own, changed] = [new Map(tablesIn(actor ?? {})), new Map<string, AnyTable>()]
  const isLonger = own
    .entries()
    .some(([name, { contents }]) => contents.size > (sizes?.get(name) ?? Infinity))
  if (how === "create" && isLonger) return { hasKept: true }
  const scratch = emptyTable(form)
  let hasKept = false
  try {
    for (const [name, key, bytes, position] of entries) {
      const value = decode(bytes, form.values.arguments)
      scratch.set(key, value).clear() // unlike `get`, it says why it refuses a key
      if (how === "check") continue
      const slot = own.get(name)
      if (slot === undefined) return invalid(`the actor has no table ${name}`)
      const table = changed.get(name) ?? tableOf({ ...slot, values: form.values })
      const old = table.get(key)
      if (old !== undefined && isSameValue(old, value, form)) continue
      const isFree = old === undefined && (position === undefined || position === table.size)
      if (how === "overwrite" || isFree) changed.set(name, table.set(key, value))
      else if (position !== undefined) return { hasKept: true }
      else hasKept = true
    }
  } catch (cause) {
    return refusalOf(cause)
  }
  return changed.size === 0
    ? { hasKept }
    : { fields: fieldsOf({ ...actor, ...Object.fromEntries(changed) }), hasKept }
}

/** Pages belong to the actor that has written them, so only a replica may point to them. */
export function pointerRefusal(fields: object): Refusal | undefined {
  const [name] = tablesIn(fields).find(([, { contents }]) => contents.tree !== undefined) ?? []
  return name === undefined ? undefined : invalid(`the table ${name} points to pages`)
}

/** Checks the tables of an operator's state of the present version. Encodes their entries anew, as `set` would. */
export function admitTables(
  definition: ActorDefinition,
  form: ValueForm,
  fields: object,
): Refusal | undefined {
  const tables = tablesIn(fields)
  if (!definition.hasTables) return tables.length === 0 ? undefined : invalid(NO_TABLES)
  for (const name of definition.tableFields)
    if (Object.hasOwn(fields, name) && tableSlotOf(Reflect.get(fields, name)) === undefined)
      return invalid(`${name} must be a Table`)
  const pointing = pointerRefusal(fields)
  if (pointing !== undefined) return pointing
  try {
    for (const [, slot] of tables) {
      const table = emptyTable(form)
      for (const [key, value] of slot.contents.buffer.all)
        table.set(decodeKey(key), decodeTableValue(value, form.values.arguments))
      Object.assign(slot, tableSlotOf(table))
    }
    return undefined
  } catch (cause) {
    return refusalOf(cause)
  }
}

/** Returns the fields of an edit together with the actor's tables, each in its place. */
export function withTablesOf(actor: object, fields: Fields): Fields | Refusal {
  const own = tablesIn(actor)
  const [touched] = own.find(([name]) => Object.hasOwn(fields, name)) ?? tablesIn(fields)[0] ?? []
  if (touched !== undefined) return invalid(`an edit cannot change the table ${touched}`)
  if (own.length === 0) return fields
  const [entries, names] = [Object.entries<unknown>(fields), Object.keys(actor)]
  for (const [name, slot] of own) entries.splice(names.indexOf(name), 0, [name, tableOf(slot)])
  return fieldsOf(Object.fromEntries(entries))
}

/**
 * Prepares `fields` for a comparison with the actor, whose own table takes the place of one with the same entries. It
 * also takes the place of an empty one, because an import sends and compares the entries afterwards.
 */
export function withEqualTables(actor: object, fields: Fields, form: ValueForm): Fields {
  const equal = tablesIn(fields).flatMap(([name, slot]) => {
    const [own, given] = [copyOfTable(Reflect.get(actor, name)), tableOf(slot)]
    if (own === undefined || (given.size > 0 && given.size !== own.size)) return []
    return given.range().every(([key, value]) => isSameValue(own.get(key), value, form)) ? [[name, own]] : []
  })
  return equal.length === 0 ? fields : { ...fields, ...Object.fromEntries(equal) }
}

function fieldsOf(fields: object): Fields {
  return fields as Fields // the type cannot list tables
}

const NO_TABLES = "the class has no tables"

function emptyTable({ values }: ValueForm): AnyTable {
  const table = new Table()
  Object.assign(tableSlotOf(table) ?? {}, { values })
  return table
}

function isSameValue(one: unknown, other: unknown, { values }: ValueForm): boolean {
  return encode(one, "value", values.wire).equals(encode(other, "value", values.wire))
}

/** A damaged page is Malformed too, but the executor discards the outcome after one. */
function refusalOf(cause: unknown): Refusal {
  const problem = cause instanceof Malformed ? cause.message : undoingReasonOf(cause)
  if (problem === undefined) throw cause
  return invalid(problem)
}

function invalid(detail: string): Refusal {
  return new Refusal("InvalidArgument", detail)
}
