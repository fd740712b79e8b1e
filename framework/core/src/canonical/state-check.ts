import { asOwnWork } from "../own-work.ts"
import { lookUpGetter } from "./dense-array.ts"
import { Attribute, attributesOf, RESERVED_FIELD, ValueTag } from "./format.ts"
import { DATE_PROTOTYPE } from "./prototypes.ts"
import { isScalar, kindOf, OVER_BUDGET, StateWalk, VALUE_BYTES } from "./state-encoder.ts"
import { tableSlotOf } from "./table-slot.ts"
import { Unsupported } from "./unsupported.ts"
import type { ValueClasses } from "./value-class.ts"

// Outcomes depend on which fields this file marks, and on its sizes. Change them only with `SEMANTICS_VERSION`.

const { isProxy } = process.getBuiltinModule("node:util").types

/** The number of values that one check visits. */
export const CHECKED_VALUES_MAX = 256

/** Records an actor's large fields and its estimated size. Each check of its state updates both. */
export interface LargeFieldMarks {
  /** The names of the fields that are too large to check, or `"all"` if there are too many fields. */
  largeFields: Set<string> | "all" | undefined
  /** The estimated size of the encoded state. A check never lowers it. */
  stateBytes: number
}

/**
 * Checks that the fields hold only data. While they have too many values, it marks the largest one, and skips it from
 * then on. Returns `"copy"` if a copy must replace the actor.
 */
export function checkState(
  actor: object,
  values: ValueClasses,
  marks: LargeFieldMarks,
): Unsupported | "copy" | undefined {
  if (isOrdinaryActor(actor, values, marks.largeFields)) {
    marks.stateBytes = Math.max(marks.stateBytes, visitedBytes)
    return undefined
  }
  try {
    for (;;) {
      const walk = asOwnWork(() => walkSmallFields(actor, values, marks))
      if (walk === undefined) continue
      marks.stateBytes = Math.max(marks.stateBytes, walk.visitedBytes)
      return walk.isExact ? undefined : "copy"
    }
  } catch (cause) {
    if (cause instanceof Unsupported) return cause
    throw cause
  }
}

/** The changes of a call, for a check that skips the rest of the state. */
export interface StateChanges {
  /** The values that the call has stored below the actor's fields. */
  readonly written: Iterable<unknown>
  /** Whether an object was part of the state before the call. */
  readonly isChecked: (value: object) => boolean
}

/** Like {@link checkState}, but also checks the large fields: completely, or only their `changes`. */
export function checkLargeState(
  actor: object,
  values: ValueClasses,
  marks: LargeFieldMarks,
  changes?: StateChanges,
): Unsupported | "copy" | undefined {
  const walk = new StateWalk(undefined, actor, values, { isChecked: changes?.isChecked })
  try {
    asOwnWork(() => {
      const fields = walk.begin()
      for (const [i, name] of fields.names.entries()) walk.field(name, fields.values[i])
      marks.stateBytes = Math.max(marks.stateBytes, walk.visitedBytes)
      if (changes === undefined) return
      walk.visitedBytes = 0
      walk.field("", [...changes.written])
      marks.stateBytes += walk.visitedBytes
    })
    return walk.end().isExact ? undefined : "copy"
  } catch (cause) {
    if (cause instanceof Unsupported) return cause
    throw cause
  }
}

/** Returns the rough size of a state that holds only data. */
export function sizeOfState(actor: object, values: ValueClasses): number {
  const marks: LargeFieldMarks = { largeFields: undefined, stateBytes: 0 }
  checkState(actor, values, marks)
  if (marks.largeFields !== undefined) checkLargeState(actor, values, marks)
  return marks.stateBytes
}

/** Returns undefined if it has marked a field. */
function walkSmallFields(actor: object, values: ValueClasses, marks: LargeFieldMarks): StateWalk | undefined {
  const walk = new StateWalk(undefined, actor, values, {})
  const fields = walk.begin()
  if (fields.names.length > CHECKED_VALUES_MAX) marks.largeFields = "all"
  const { largeFields } = marks
  if (largeFields === "all") return walk
  walk.budget = CHECKED_VALUES_MAX
  let largest = { name: "", size: 0 }
  for (const [i, name] of fields.names.entries()) {
    if (largeFields?.has(name) === true) continue
    const { budget } = walk
    try {
      walk.field(name, fields.values[i])
    } catch (cause) {
      if (cause !== OVER_BUDGET) throw cause
      const isLargest = budget >= largest.size || exceeds(actor, values, name, largest.size)
      marks.largeFields = (largeFields ?? new Set<string>()).add(isLargest ? name : largest.name)
      return undefined
    }
    if (budget - walk.budget > largest.size) largest = { name, size: budget - walk.budget }
  }
  return walk.end()
}

function exceeds(actor: object, values: ValueClasses, name: string, size: number): boolean {
  const walk = new StateWalk(undefined, actor, values, {})
  walk.budget = size
  try {
    walk.field(name, Reflect.get(actor, name))
    return false
  } catch (cause) {
    if (cause !== OVER_BUDGET) throw cause
    return true
  }
}

/** The number of values that the shortcut may still visit. It also ends a cycle. */
let budget = 0
/** The rough size of the values that the shortcut has visited. */
let visitedBytes = 0

/**
 * A shortcut for ordinary trees, which runs no user code. The walk accepts whatever it accepts, without a new mark,
 * except one table in two fields. The caller checks an actor's tables first.
 */
function isOrdinaryActor(
  actor: object,
  { tables }: ValueClasses,
  largeFields: LargeFieldMarks["largeFields"],
): boolean {
  visitedBytes = 0
  if (!Object.isExtensible(actor)) return false
  if (largeFields === "all") return !Object.hasOwn(actor, RESERVED_FIELD)
  budget = CHECKED_VALUES_MAX
  const names = Object.getOwnPropertyNames(actor)
  if (names.length > CHECKED_VALUES_MAX || Object.getOwnPropertySymbols(actor).length > 0) return false
  for (const name of names) {
    const field = Object.getOwnPropertyDescriptor(actor, name)
    if (field === undefined || attributesOf(field) !== Attribute.All || name === RESERVED_FIELD) return false
    if (largeFields?.has(name) === true || isOrdinary(field.value)) continue
    if (budget < 0 || tables === "refused" || tableSlotOf(field.value) === undefined) return false
  }
  return true
}

function isOrdinary(value: unknown): boolean {
  if (--budget < 0) return false
  visitedBytes += typeof value === "string" ? VALUE_BYTES + value.length : VALUE_BYTES
  return typeof value === "object" && value !== null ? isOrdinaryObject(value) : isScalar(value)
}

function isOrdinaryObject(value: object): boolean {
  if (isProxy(value)) return false
  const prototype: object | null = Object.getPrototypeOf(value)
  if (Array.isArray(value)) {
    const { length } = value
    if (prototype !== Array.prototype || length > --budget || Reflect.ownKeys(value).length !== length + 1)
      return false
    for (let i = 0; i < length; i++) if (!hasOrdinaryItem(value, i)) return false
    return true
  }
  if (prototype === Object.prototype) {
    for (const name of Object.getOwnPropertyNames(value)) if (!hasOrdinary(value, name)) return false
    return Object.getOwnPropertySymbols(value).length === 0
  }
  const kind = kindOf(value, prototype)
  if (kind === ValueTag.Date) return prototype === DATE_PROTOTYPE && Reflect.ownKeys(value).length === 0
  const isMap = kind === ValueTag.Map && prototype === Map.prototype
  if (!(isMap || (kind === ValueTag.Set && prototype === Set.prototype)) || Reflect.ownKeys(value).length > 0)
    return false
  const collection = value as Map<unknown, unknown> // a Set has the same two methods
  for (const key of collection.keys()) if (!isOrdinary(key)) return false
  if (isMap) for (const item of collection.values()) if (!isOrdinary(item)) return false
  return true
}

function hasOrdinaryItem(array: ReadonlyArray<unknown>, index: number): boolean {
  if (lookUpGetter.call(array, index) !== undefined) return false
  return array[index] === undefined ? hasOrdinary(array, index) : isOrdinary(array[index])
}

function hasOrdinary(object: object, key: string | number): boolean {
  const property = Object.getOwnPropertyDescriptor(object, key)
  return property?.writable !== undefined && isOrdinary(property.value)
}
