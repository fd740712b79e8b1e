import { digest, encodeState, OpaqueValue } from "@lockstep/core"
import type { FieldDifference } from "./report.ts"
import { groupValues, textOfValue } from "./value-text.ts"

/** One replica's value at a path, as a tree. */
export interface Side {
  readonly replica: string
  readonly value: unknown
}

/** The value of a replica that has nothing at a path. */
export const MISSING = Symbol("missing")

/** The number of characters that are shown before the first difference between long texts. */
const CONTEXT_LENGTH = 40

/**
 * Yields the innermost paths at which the replicas' values differ. If `isCut` is set, the values are only
 * beginnings, so an entry that some of them lack is no difference.
 */
export function* differencesAt(
  path: string,
  sides: ReadonlyArray<Side>,
  options: { readonly isCut: boolean },
): Generator<FieldDifference> {
  if (new Set(sides.map(({ value }) => identityOf(value))).size < 2) return
  if (options.isCut && sides.some(({ value }) => value === MISSING)) return
  const kinds = new Set(sides.map(({ value }) => kindOf(value)))
  if (kinds.size > 1 || kinds.has("scalar")) return yield differenceOf(path, sides)
  const children = sides.map(({ value }) => childrenOf(path, value))
  const lacking = kinds.has("set") && !options.isCut ? { value: false } : { value: MISSING }
  let hasDifference = false
  for (const [identity, child] of new Map(children.flatMap((all) => [...all]))) {
    const inner = sides.map(({ replica }, i) => ({
      replica,
      value: (children[i]?.get(identity) ?? lacking).value,
    }))
    for (const difference of differencesAt(child.path, inner, options)) {
      hasDifference = true
      yield difference
    }
  }
  if (hasDifference || options.isCut) return
  // Order is part of the state, because a command can observe it.
  const orders = sides.map(({ replica, value }) => ({ replica, value: keysOf(value) }))
  yield differenceOf(`${path} (order)`, orders)
}

/** Returns the path of an object's field. An actor's own fields have the parent `""`. */
export function pathOfField(parent: string, name: string): string {
  if (!/^[A-Za-z_$][\w$]*$/.test(name)) return `${parent}[${textOfKey(name)}]`
  return parent === "" ? name : `${parent}.${name}`
}

export function differenceOf(path: string, sides: ReadonlyArray<Side>): FieldDifference {
  const skipped = Math.max(0, commonLengthOf(sides) - CONTEXT_LENGTH)
  const textOf = (value: unknown): string => {
    if (value === MISSING) return "(missing)"
    return skipped > 0 ? `…${textOfValue(String(value).slice(skipped))}` : textOfValue(value)
  }
  const values = sides.map(({ replica, value }) => ({
    replica,
    identity: identityOf(value),
    text: textOf(value),
  }))
  return { path, values: groupValues(values) }
}

/** Returns the length of the common beginning if all values are texts, otherwise 0. */
function commonLengthOf(sides: ReadonlyArray<Side>): number {
  const texts = sides.flatMap(({ value }) => (typeof value === "string" ? value : []))
  const [first = ""] = texts
  let length = 0
  if (texts.length < sides.length) return length
  while (length < first.length && texts.every((text) => text[length] === first[length])) length++
  return length
}

function identityOf(value: unknown): string {
  return value === MISSING ? "" : digest(encodeState({ "": value }))
}

function kindOf(value: unknown): "array" | "map" | "set" | "object" | "scalar" {
  if (typeof value !== "object" || value === null || value instanceof Date || value instanceof Uint8Array)
    return "scalar"
  if (value instanceof OpaqueValue) return "scalar"
  if (Array.isArray(value)) return "array"
  return value instanceof Map ? "map" : value instanceof Set ? "set" : "object"
}

/** Returns a collection's entries by the identities of their keys. */
function childrenOf(
  path: string,
  collection: unknown,
): ReadonlyMap<string, { readonly path: string; readonly value: unknown }> {
  if (Array.isArray(collection))
    return new Map(collection.map((value, index) => [String(index), { path: `${path}[${index}]`, value }]))
  if (collection instanceof Map)
    return new Map(
      Array.from(collection, ([key, value]) => [
        identityOf(key),
        { path: `${path}.get(${textOfKey(key)})`, value },
      ]),
    )
  if (collection instanceof Set)
    return new Map(
      Array.from(collection, (key) => [
        identityOf(key),
        { path: `${path}.has(${textOfKey(key)})`, value: true },
      ]),
    )
  const fields = Object.entries(Object(collection))
  return new Map(fields.map(([name, value]) => [name, { path: pathOfField(path, name), value }]))
}

function keysOf(collection: unknown): ReadonlyArray<unknown> {
  return collection instanceof Map || collection instanceof Set
    ? [...collection.keys()]
    : Object.keys(Object(collection))
}

export function textOfKey(key: unknown): string {
  return typeof key === "string" && key.length <= 500 ? JSON.stringify(key) : textOfValue(key)
}
