// Jest runs each test file in a `node:vm` context: a realm with its own global object and built-in prototypes.

/** Returns the global object of Node's own realm, in which the inspector evaluates expressions. */
export function mainGlobal(): typeof globalThis {
  return process.getBuiltinModule("node:vm").runInThisContext("globalThis")
}

/**
 * Makes `structuredClone` return objects of this realm, as it does outside a test runner. A clone with the
 * prototypes of Node's realm would be refused as state. Changes nothing in Node's own realm.
 */
export function localiseStructuredClone(): void {
  const original = globalThis.structuredClone
  const foreign = mainGlobal()
  if (foreign === globalThis || typeof original !== "function") return
  const prototypes = new Map<unknown, object>(
    (["Object", "Array", "Map", "Set", "Date"] as const).map((name) => [
      foreign[name].prototype,
      globalThis[name].prototype,
    ]),
  )
  const localise = (value: unknown): void => {
    if (typeof value !== "object" || value === null) return
    const local = prototypes.get(Object.getPrototypeOf(value))
    if (local === undefined) return // also ends a cycle
    Object.setPrototypeOf(value, local)
    const items =
      value instanceof Map
        ? [...value.keys(), ...value.values()]
        : value instanceof Set
          ? value
          : Object.values(value)
    for (const item of items) localise(item)
  }
  globalThis.structuredClone = (value, options) => {
    const clone = original(value, options)
    localise(clone)
    return clone
  }
}

/** The properties that a test's realm has replaced. Kept in Node's own realm, which outlives the test. */
interface RealmPatches {
  readonly realm: object
  readonly replaced: Array<readonly [holder: object, member: string, original: PropertyDescriptor]>
}

const PATCHES = Symbol.for("lockstep/realm-patches")
let patches: RealmPatches | undefined

/**
 * Removes the patches of the previous test file. Realms share modules such as `node:os`, so a wrapper there would
 * keep each finished test in memory. Changes nothing in Node's own realm.
 */
export function undoPatchesOfEarlierRealm(): void {
  const main = mainGlobal()
  if (main === globalThis) return
  patches = Reflect.get(main, PATCHES)
  if (patches?.realm === globalThis) return // another copy of Lockstep in the same test
  for (const [holder, member, original] of patches?.replaced.toReversed() ?? [])
    Reflect.defineProperty(holder, member, original)
  patches = { realm: globalThis, replaced: [] }
  Reflect.set(main, PATCHES, patches)
}

/** Replaces an own property, so that {@link undoPatchesOfEarlierRealm} can restore it. */
export function patchProperty(holder: object, member: string, descriptor: PropertyDescriptor): void {
  patches?.replaced.push([holder, member, Object.getOwnPropertyDescriptor(holder, member) ?? {}])
  Object.defineProperty(holder, member, descriptor)
}
