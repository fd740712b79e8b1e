import { EWFlag, LWWRegister, MVRegister, ORMap, ORSet, PNCounter } from "../../src/crdt/index.ts"

/** Has every CRDT type, as a field and inside maps. */
export class Garden {
  readonly counter = new PNCounter()
  readonly flag = new EWFlag()
  readonly last = new LWWRegister<number>()
  readonly several = new MVRegister<number>()
  readonly set = new ORSet<string>()
  readonly counters = new ORMap<string, PNCounter>(() => new PNCounter())
  readonly flags = new ORMap<string, EWFlag>(() => new EWFlag())
  readonly lasts = new ORMap<string, LWWRegister<number>>(() => new LWWRegister())
  readonly sets = new ORMap<string, ORSet<string>>(() => new ORSet())
  readonly deep = new ORMap<string, ORMap<string, MVRegister<number>>>(
    () => new ORMap(() => new MVRegister()),
  )
}

export type Shape = "counter" | "flag" | "last" | "several" | "set" | { readonly mapOf: Shape }

/** The type of each field. */
export const SHAPES: Readonly<Record<keyof Garden, Shape>> = {
  counter: "counter",
  flag: "flag",
  last: "last",
  several: "several",
  set: "set",
  counters: { mapOf: "counter" },
  flags: { mapOf: "flag" },
  lasts: { mapOf: "last" },
  sets: { mapOf: "set" },
  deep: { mapOf: { mapOf: "several" } },
}

/** Puts a value at a path, or removes the path. For a set, the last path segment is the element. */
export interface Step {
  readonly path: readonly [keyof Garden, ...Array<string>]
  readonly does: "put" | "remove"
  readonly value: number
}

type Growing = PNCounter | EWFlag | LWWRegister<number> | MVRegister<number> | ORSet<string> | Growths
type Growths = ORMap<string, Growing>

export function perform(garden: Garden, { path, does, value }: Step): void {
  const [field, ...keys] = path
  let at = garden[field] as Growing // every field has one of these types
  while (at instanceof ORMap) {
    const key = keys.shift()
    if (key === undefined) throw new Error("a path ends at a value")
    if (keys.length === 0 && does === "remove") return at.remove(key)
    at = at.at(key)
  }
  if (at instanceof ORSet) return does === "put" ? at.add(keys[0] ?? "") : at.remove(keys[0] ?? "")
  if (at instanceof EWFlag) return does === "put" ? at.enable() : at.disable()
  if (at instanceof PNCounter) return at.add(value)
  at.set(value)
}

/** Returns the fields as plain data. */
export function picture(garden: Garden): Record<string, unknown> {
  return Object.fromEntries(Object.keys(SHAPES).map((field) => [field, read(Reflect.get(garden, field))]))
}

function read(value: Growing): unknown {
  if (value instanceof ORMap) return Object.fromEntries([...value].map(([key, inner]) => [key, read(inner)]))
  if (value instanceof MVRegister) return value.values.toSorted((a, b) => a - b)
  return value instanceof ORSet ? value.values : value.value
}
