import { DATE_PROTOTYPE, isFakeDatePrototype } from "../native-date.ts"

export { DATE_PROTOTYPE }

/** Whether this is the prototype of native dates, or of those of a fake clock. */
export function isDatePrototype(prototype: object | null): boolean {
  return prototype === DATE_PROTOTYPE || isFakeDatePrototype(prototype)
}

/** Returns the names of a date's own properties, without the one that a fake clock adds. */
export function propertyNamesOfDate(date: object): Array<string> {
  const names = Object.getOwnPropertyNames(date)
  return Object.getPrototypeOf(date) === DATE_PROTOTYPE
    ? names
    : names.filter((name) => name !== "constructor")
}

const LOCAL_PROTOTYPES: ReadonlyMap<unknown, object> = new Map<unknown, object>([
  ...[Object, Array, Map, Set, Uint8Array].map((made) => [made.name, made.prototype] as const),
  ["Date", DATE_PROTOTYPE],
])

/**
 * Given a built-in prototype from another JavaScript realm, such as that realm's `Map.prototype`, returns
 * this realm's equivalent. This is needed when Lockstep runs inside a test runner or `node:vm` context:
 * objects that Node itself creates, such as a `fetch` result, then have the outer realm's prototypes.
 */
export function localPrototypeFor(prototype: object | null): object | undefined {
  const made: unknown = prototype && Object.getOwnPropertyDescriptor(prototype, "constructor")?.value
  if (typeof made !== "function" || made.prototype !== prototype) return undefined
  const here = LOCAL_PROTOTYPES.get(made.name)
  const isBuiltIn = here !== undefined && NATIVE.test(Function.prototype.toString.call(made))
  return isBuiltIn ? here : undefined
}

const NATIVE = /\{\s*\[native code\]\s*\}$/

/** Returns the name of the prototype's class. Defensive, since `constructor` and `name` can be anything. */
export function classNameOf(prototype: object | null): string | undefined {
  const made: unknown = prototype && Object.getOwnPropertyDescriptor(prototype, "constructor")?.value
  return typeof made === "function" && typeof made.name === "string" && made.name !== ""
    ? made.name
    : undefined
}

/** Whether an actor's class extends a built-in class that has contents. */
export function holdsMoreThanFields(actor: object): boolean {
  return (
    Array.isArray(actor) ||
    actor instanceof Map ||
    actor instanceof Set ||
    actor instanceof Date ||
    actor instanceof Uint8Array
  )
}
