import { ordinaryItemsOf } from "./dense-array.ts"
import { Attribute, attributesOf, ValueTag } from "./format.ts"
import { propertyNamesOfDate } from "./prototypes.ts"
import { emptyOf, type Fields } from "./state-decoder.ts"
import { isBuiltIn, isScalar, kindOf, viewOf } from "./state-encoder.ts"
import { copyOfTable } from "./table.ts"

const { isProxy } = process.getBuiltinModule("node:util").types

/** Copying this many bytes costs about as much as copying one value. */
const BYTES_PER_VALUE = 64

/**
 * Copies fields that hold only built-in kinds of data, and returns undefined for others. That is far cheaper than
 * encoding and decoding them, because strings are not copied. `size` counts the values.
 */
export function copyBuiltInFields(
  actor: object,
): { readonly fields: Fields; readonly size: number } | undefined {
  const fields = {}
  /** The loop below also visits the entries that it adds. */
  const copies = new Map<object, object>().set(actor, fields)
  let size = 0
  let isData = Object.isExtensible(actor)
  const copyOf = (value: unknown): unknown => {
    size++
    if (isScalar(value)) return value
    const original = value as object // or a function or a symbol, for which `shellOf` has none
    const copy = copies.get(original) ?? shellOf(original)
    if (copy === undefined || copy === fields) isData = false
    else copies.set(original, copy)
    return copy
  }
  for (const [original, copy] of copies) {
    if (copy instanceof Uint8Array) {
      size += copy.length / BYTES_PER_VALUE
      continue
    }
    const items = Array.isArray(original) && Array.isArray(copy) ? ordinaryItemsOf(original) : undefined
    if (items !== undefined) {
      for (const item of items) (copy as Array<unknown>).push(copyOf(item)) // just checked
      continue
    }
    if (copy instanceof Map)
      Map.prototype.forEach.call(original, (item, key) => copy.set(copyOf(key), copyOf(item)))
    if (copy instanceof Set) Set.prototype.forEach.call(original, (item) => copy.add(copyOf(item)))
    const names = copy instanceof Date ? propertyNamesOfDate(original) : Object.getOwnPropertyNames(original)
    for (const name of names) {
      const property = Object.getOwnPropertyDescriptor(original, name)
      if (property?.writable === undefined) return undefined
      property.value = (original === actor && copyOfTable(property.value)) || copyOf(property.value)
      if (attributesOf(property) !== Attribute.All || name in copy)
        Object.defineProperty(copy, name, property)
      else (copy as Record<string, unknown>)[name] = property.value // several times as fast as Reflect.set
    }
    if (!isData || Object.getOwnPropertySymbols(original).length > 0) return undefined
    if (!Object.isExtensible(original)) Object.preventExtensions(copy)
  }
  return isData ? { fields, size } : undefined
}

/** Returns a copy of an object without its entries and properties. */
function shellOf(value: object): object | undefined {
  if (typeof value !== "object" || isProxy(value)) return undefined
  const prototype: object | null = Object.getPrototypeOf(value)
  const kind = kindOf(value, prototype)
  if (!isBuiltIn(kind, prototype)) return undefined
  if (kind === ValueTag.Bytes) return viewOf(value).slice()
  if (kind === ValueTag.Buffer) return Buffer.from(viewOf(value).slice().buffer)
  if (kind === ValueTag.Date) return new Date(Date.prototype.getTime.call(value))
  return prototype === null ? Object.create(null) : emptyOf(kind)
}
