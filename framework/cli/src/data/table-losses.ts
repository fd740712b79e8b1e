import { OpaqueValue } from "@lockstep/core"
import { printStderr } from "../subcommand.ts"
import { printable } from "../terminal.ts"
import type { ClassFields } from "./class-fields.ts"
import { annotationsOf } from "./exact-state.ts"
import type { Snapshot, SnapshotActor } from "./snapshot.ts"
import { type Fields, hasInstance, jsonOfFields, quoted, splitTables, typeOf } from "./value.ts"

/** Passes the actors on, and warns once for each class whose table lacks something in a column that `query` may show. */
export async function* withLossWarnings(
  chunks: AsyncIterable<ReadonlyArray<SnapshotActor>>,
  { classes }: Pick<Snapshot, "classes">,
  {
    query = "select *",
    isJson = false,
  }: { readonly query?: string | undefined; readonly isJson?: boolean } = {},
): AsyncGenerator<ReadonlyArray<SnapshotActor>> {
  const [text, warned] = [query.toLowerCase(), new Set<string>()]
  const showsAll = /(select|distinct|all|[,.])\s*\*/.test(text)
  for await (const chunk of chunks) {
    for (const { type, key, fields: all } of chunk) {
      if (warned.has(type)) continue
      const fields = splitTables(all).plain
      const shown = showsAll
        ? fields
        : Object.fromEntries(Object.entries(fields).filter(([name]) => text.includes(name.toLowerCase())))
      const loss =
        tableLossOf(shown, classes.get(type)) ?? (isJson ? jsonLossOf(shown, classes.get(type)) : undefined)
      if (loss === undefined) continue
      warned.add(type)
      const problem = `an import of this table would not restore ${loss} of ${type} ${quoted(key)}`
      printStderr(printable(`Warning: ${problem}. For an exact copy, export JSON Lines.`))
    }
    yield chunk
  }
}

/** Describes a part of the fields that their cells do not show, so that no import can ask about it. */
export function tableLossOf(fields: Fields, declared: ClassFields | undefined): string | undefined {
  for (const [name, value] of Object.entries(fields)) {
    const type = declared?.typeOf(name)
    const data = value instanceof OpaqueValue ? value.data : value
    const isLost =
      data === undefined ||
      Number.isNaN(data instanceof Date ? Date.prototype.getTime.call(data) : data) ||
      (typeof data === "string" && !data.isWellFormed()) ||
      (type !== undefined && type !== "integer" && type !== typeOf(value)) ||
      (value instanceof OpaqueValue && typeOf(data) !== typeOf(declared?.samples.get(name)?.data))
    if (isLost) return `the field ${name}`
  }
  const objects = Object.fromEntries(
    Object.entries(fields).filter(
      ([name, value]) => typeof value === "object" && declared?.typeOf(name) !== "Buffer",
    ),
  )
  const { exact } = annotationsOf(objects, jsonOfFields(objects))
  return exact === undefined ? undefined : "the holes, Buffers, or shared or frozen objects"
}

/**
 * Describes a field whose type a query's JSON does not show. An import asks for that type, but only if it recognises the
 * query's layout, which reformatting destroys.
 */
export function jsonLossOf(fields: Fields, declared: ClassFields | undefined): string | undefined {
  const [name] =
    Object.entries(fields).find(([field, value]) => {
      if (declared?.typeOf(field) === undefined)
        return value !== null && typeof value !== "string" && typeof value !== "number"
      const data = value instanceof OpaqueValue ? value.data : value
      return typeof data === "object" && hasInstance(data)
    }) ?? []
  return name && `the type of the field ${name}`
}
