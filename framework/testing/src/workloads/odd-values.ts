import { valueClass } from "@lockstep/core"
import type { Random } from "../scheduler/random.ts"

/** A value class whose state no encoder can see. */
export class Amount {
  readonly #cents: bigint

  constructor(cents: bigint) {
    if (typeof cents !== "bigint") throw new TypeError("an amount is a bigint")
    this.#cents = cents
  }

  get cents(): bigint {
    return this.#cents
  }
}

export const AMOUNT = valueClass(Amount, {
  name: "Amount",
  encode: ({ cents }) => cents,
  decode: (cents) => new Amount(cents),
})

const ZERO = new Amount(0n)

/** Unusual values that a field keeps exactly. */
export const ODD_DATA: Readonly<Record<string, () => unknown>> = {
  "odd primitives": () => [-0, Number.NaN, -(2n ** 80n), undefined, "\udc00"],
  "unsorted keys": () => ({ voucher: 1, card: 2, 10: 3, 9: 4 }),
  "a hole": () => Object.assign([], { 2: "closed" }),
  "trailing holes": () => Object.assign([1], { length: 4 }),
  "an array with properties": () => "a-b".match(/(?<dash>-)/),
  "no prototype": () => Object.create(null),
  "the key __proto__": () => ({ ["__proto__"]: { isAdmin: true } }),
  "objects as keys": () => new Map([[[1], new Set([{}, {}])]]),
  dates: () => [new Date(7), new Date(Number.NaN)],
  bytes: () => [Buffer.from("ab"), Buffer.from("cd"), Uint8Array.of(1)],
  "a frozen tree": () => Object.freeze([Object.freeze({ a: 1 })]),
  values: () => [ZERO, Object.freeze(new Amount(5n))],
}

/** Data that a reader must not walk as a tree. */
export const GRAPHS: Readonly<Record<string, () => unknown>> = {
  "a cycle": () => {
    const map = new Map<unknown, unknown>()
    return map.set(map, [map, "x".repeat(2000)])
  },
  "billions of holes": () => Object.assign([], { 4e9: 1 }),
  "a long chain": () => Array.from({ length: 6000 }).reduce((next) => ({ next }), null),
  "exponential sharing": () => Array.from({ length: 60 }).reduce((inner) => [inner, inner], "x"),
  "hidden methods": () =>
    [[1], new Map([[1, 2]]), new Date(0)].map((one) =>
      Object.assign(one, { map: 1, entries: 1, getTime: 1, constructor: 1 }),
    ),
}

/** Values that are not data. */
export const NOT_DATA: Readonly<Record<string, () => unknown>> = {
  "a function": () => Math.abs,
  "a symbol": () => Symbol.iterator,
  "a symbol as a key": () => ({ [Symbol.iterator]: 1 }),
  "a getter that throws": () => Object.defineProperty({}, "x", { get: () => BigInt("x"), enumerable: true }),
  "a setter": () => Object.defineProperty([0], 0, { set: Math.abs }),
  "a function on an array": () => Object.assign([1], { sum: Math.abs }),
  "a function on a date": () => Object.assign(new Date(0), { getTime: Math.abs }),
  "a function in a Set": () => new Map([[1, new Set([Math.abs])]]),
  "an error": () => new TypeError("caught"),
  "a regular expression": () => /x/,
  "a subclass": () => new (class Tags extends Set<number> {})([1]),
  "an imitation of a Map": () => Object.create(Map.prototype),
  "an assigned __proto__": () => Object.create({ isAdmin: true }),
  "a revoked proxy": () => {
    const { proxy, revoke } = Proxy.revocable({}, {})
    revoke()
    return proxy
  },
}

/** Makes one change to the data that `root` reaches. Returns whether the changed object has allowed it. */
export function changeAtRandom(root: object, random: Random): boolean {
  const objects = [...objectsOf(root).keys()]
  const target = random.pick(random.chance(0.7) ? objects.slice(0, 6) : objects)
  if (target instanceof Uint8Array) return Reflect.set(target, 0, random.integer(0, 255))
  const [key, dice] = [random.pick(["z", "a", "0", "3"]), random.real()]
  if (dice < 0.1) return Reflect.deleteProperty(target, key)
  if (dice < 0.2 && target !== root)
    return Object.isFrozen(
      random.pick<(one: object) => object>([Object.freeze, Object.seal, Object.preventExtensions])(target),
    )
  const value = random.chance(0.25) ? random.pick(objects) : random.pick(Object.values(ODD_DATA))()
  if (dice > 0.98)
    return Reflect.set(
      target,
      key,
      Array.from({ length: 66 }).reduce((inner) => [inner], value),
    )
  if (dice < 0.3) return Reflect.defineProperty(target, key, { value, writable: random.chance(0.5) })
  if (dice < 0.7 && target instanceof Map) return target.size < target.set(value, key).size
  if (dice < 0.7 && target instanceof Set) return target.size < target.add(value).size
  return Reflect.set(target, key, value)
}

/** Returns one line for each object that `root` reaches, with all that code can observe of it. Uses no encoder. */
export function describeGraph(root: object): ReadonlyArray<string> {
  const ids = objectsOf(root)
  const show = (value: unknown): string => {
    if (value instanceof Amount) return `${value.cents} cents ${Object.isFrozen(value)}`
    if (typeof value === "object" && value !== null) return `#${ids.get(value)}`
    return `${typeof value}:${Object.is(value, -0) ? "-0" : JSON.stringify(String(value))}`
  }
  return Array.from(ids.keys(), (object) => {
    const properties = Object.entries(Object.getOwnPropertyDescriptors(object)).map(
      ([name, { value, ...attributes }]) =>
        `${name}=${show(value)}(${Object.values(attributes).map(Number).join("")})`,
    )
    const kind: unknown = Object.getPrototypeOf(object)?.constructor.name
    return [kind, Object.isExtensible(object), ...contentsOf(object).map(show), ...properties].join(" ")
  })
}

function objectsOf(root: object): ReadonlyMap<object, number> {
  const ids = new Map([[root, 0]])
  for (const object of ids.keys())
    for (const value of [
      ...contentsOf(object),
      ...Reflect.ownKeys(object).map((key) => Reflect.get(object, key)),
    ])
      if (typeof value === "object" && value !== null && !(value instanceof Amount) && !ids.has(value))
        ids.set(value, ids.size)
  return ids
}

function contentsOf(object: object): ReadonlyArray<unknown> {
  if (object instanceof Map || object instanceof Set) return [...object.entries()].flat()
  return object instanceof Date ? [object.getTime()] : []
}
