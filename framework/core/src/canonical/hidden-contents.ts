import { classNameOf } from "./prototypes.ts"

// Replicas vote on the results of this file. Change them only with `SEMANTICS_VERSION`.

const { isAnyArrayBuffer, isDataView, isProxy, isRegExp } = process.getBuiltinModule("node:util").types

type Reader = readonly [name: string, read: () => unknown]

/**
 * Returns the ways to read what an undeclared instance holds outside its properties, for its salvage. Any of them may run
 * user code and throw. Getters and conversions are left alone if the properties are all that the instance has.
 */
export function hiddenContentsOf(value: object): ReadonlyArray<Reader> {
  const getter = (name: string): Reader => [name, () => Reflect.get(value, name)]
  if (isRegExp(value)) return ["source", "flags"].map(getter)
  if (isAnyArrayBuffer(value)) return [["bytes", () => new Uint8Array(value).slice()]]
  if (isDataView(value))
    return [["bytes", () => new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice()]]
  const members = membersOf(value)
  const hasPrivateFields = members.some(([name, one]) => name === "constructor" && /\.#/.test(one.value))
  if (Object.getOwnPropertyNames(value).some((name) => name !== "stack") && !hasPrivateFields) return []
  const getters = members.filter(([, one]) => one.get !== undefined).map(([name]) => getter(name))
  const conversion = ["toJSON", "entries", "valueOf", "toString"].find((wanted) =>
    members.some(([name]) => name === wanted),
  )
  if (conversion === undefined) return getters
  const convert = (): unknown => {
    const result: Iterable<unknown> = Reflect.get(value, conversion).call(value)
    return conversion === "entries" ? Array.from(result) : result
  }
  return [...getters, ["contents", convert]]
}

/** Other global classes may hold what differs between replicas, such as the time at which a `File` was made. */
const DETERMINISTIC_GLOBALS =
  /^(BigInt|Boolean|DOMException|FormData|Headers|Number|String|URL|URLSearchParams)$/

/** Returns the members of an instance's classes. */
function membersOf(value: object): Array<[string, PropertyDescriptor]> {
  const prototype: object | null = Object.getPrototypeOf(value)
  if (prototype === null || isProxy(prototype) || Object.getPrototypeOf(prototype) === null) return []
  const name = classNameOf(prototype) ?? ""
  if (Reflect.get(globalThis, name)?.prototype === prototype && !DETERMINISTIC_GLOBALS.test(name)) return []
  return [...Object.entries(Object.getOwnPropertyDescriptors(prototype)), ...membersOf(prototype)]
}
