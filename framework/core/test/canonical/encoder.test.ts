import { runInNewContext } from "node:vm"
import {
  NESTING_DEPTH_MAX,
  decode,
  decodeState,
  encode,
  encodeState,
  Unsupported,
  LEGACY_FORM,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { same, value } from "./value.ts"
import { runs } from "../runs.ts"

/** The states in this file are those of execution rules 2 to 4. `state.test.ts` has the present form. */
const encodeLegacyState = (fields: object) => encodeState(fields, LEGACY_FORM)

class Money extends Map<string, number> {}
class List extends Array<number> {}
class Moment extends Date {}
class Bits extends Uint8Array {}
const Nameless = Object.defineProperty(class extends Object {}, "name", { value: "" })

/** Values without a canonical encoding, each with the expected error path and reason. */
const refused: ReadonlyArray<readonly [string, unknown, string, RegExp]> = [
  ["a function", { a: [() => 1] }, ".a[0]", /is a function: only data/],
  ["a symbol", new Map([["k", Symbol("s")]]), '.get("k")', /is a symbol: only data/],
  ["a symbol in a Set", [new Set([Symbol("s")])], "[0]{…}", /is a symbol: only data/],
  ["a symbol as a key", { a: { [Symbol("s")]: 1 } }, ".a", /has a symbol as a key/],
  ["an instance of a class", { at: new URL("a:b") }, ".at", /is an instance of URL: use plain objects/],
  ["an instance of a class without a name", [new Nameless()], "[0]", /is an object with a prototype of its/],
  ["an error", [new RangeError("x")], "[0]", /is an instance of RangeError/],
  ["a promise", Promise.resolve(1), "", /is an instance of Promise/],
  ["a boxed number", new Map([[1, Object(1)]]), ".get(1)", /is an instance of Number/],
  ["numbers of 16 bits", new Uint16Array(1), "", /is an instance of Uint16Array/],
  ["a subclass of Map", { money: new Money() }, ".money", /is an instance of Money/],
  ["a subclass of Array", [new List()], "[0]", /is an instance of List/],
  ["a subclass of Date", [new Moment(0)], "[0]", /is an instance of Moment/],
  ["a subclass of Uint8Array", [new Bits(1)], "[0]", /is an instance of Bits/],
  ["a hole in an array", { a: Object.assign([0, 1], { length: 3 }) }, ".a[2]", /is a hole/],
  ["four billion holes", Object.assign([], { length: 2 ** 32 - 1 }), "[0]", /is a hole/],
  [
    "a getter",
    { a: Object.defineProperty({}, "b", { get: raise, enumerable: true }) },
    ".a.b",
    /is a getter/,
  ],
  ["a setter", [Object.defineProperty({}, "b", { set: raise, enumerable: true })], "[0].b", /or a setter/],
  ["a hidden property", [Object.defineProperty({}, "b", { value: 1 })], "[0]", /is not enumerable/],
  ["a Map with a property", { m: Object.assign(new Map(), { extra: 1 }) }, ".m", /properties of its own/],
  ["a Set with a property", { s: Object.assign(new Set(), { extra: 1 }) }, ".s", /properties of its own/],
  [
    "a Date with its own time",
    [Object.assign(new Date(0), { getTime: raise })],
    "[0]",
    /properties of its own/,
  ],
]

/** Values that are rejected only in a state, because they would behave differently after a restore. */
const refusedInState: ReadonlyArray<readonly [string, unknown, string, RegExp]> = [
  ["a Buffer, whose toString is not that of a Uint8Array", [Buffer.from("x")], "[0]", /is a Buffer/],
  ["an object without a prototype", [Object.create(null)], "[0]", /has no prototype/],
  ["an array with properties", ["ab".match(/b/)], "[0]", /with properties beside its items/],
]

describe("an unsupported value", () => {
  it.for(refused)("is rejected in a value and in a state, with its path: %s", ([, bad, path, reason]) => {
    const { path: where, reason: why } = refusal(() => encode(bad, "result", LEGACY_FORM))
    expect([where, why]).toEqual([`result${path}`, expect.stringMatching(reason)])
    const inState = refusal(() => encodeLegacyState({ field: bad }))
    expect([inState.path, inState.reason]).toEqual([`state.field${path}`, why])
    expect(inState.message).toBe(`${inState.path} ${inState.reason}`)
  })

  it.for(refusedInState)(
    "is rejected only in a state, which must survive a restore: %s",
    ([, bad, path, reason]) => {
      expect(() => encode(bad)).not.toThrow()
      const { path: where, reason: why } = refusal(() => encodeLegacyState({ field: bad }))
      expect([where, why]).toEqual([`state.field${path}`, expect.stringMatching(reason)])
    },
  )

  it("is rejected without calling its conversion methods", () => {
    const shy = { toString: raise, valueOf: raise, [Symbol.toPrimitive]: raise }
    const Odd = Object.defineProperty(class extends Object {}, "name", { value: shy })
    const map = (key: unknown) => new Map([[key, Symbol("s")]])
    expect(refusal(() => encode(map({ toString: 1 }))).path).toBe("value.get(…)")
    expect(refusal(() => encode(map(Object.create(null)))).path).toBe("value.get(…)")
    expect(refusal(() => encode(map(shy))).path).toBe("value.get(…)")
    expect(refusal(() => encode(new Odd())).reason).toMatch(/is an/)
    expect(refusal(() => encode(Object.create({ constructor: shy }))).reason).toMatch(/is an object/)
    expect(
      refusal(() =>
        encode(
          Object.create({
            get constructor() {
              return raise()
            },
          }),
        ),
      ).reason,
    ).toMatch(/is an/)
  })

  it("is rejected as Unsupported even if reading it throws", () => {
    const { proxy, revoke } = Proxy.revocable({}, {})
    revoke()
    const cheats = [Map, Set, Date, Uint8Array, Buffer].map((type) => Object.create(type.prototype))
    for (const cheat of [proxy, new Proxy({}, { ownKeys: raise }), ...cheats]) {
      const error = refusal(() => encode([cheat], "result"))
      expect([error.path, error.reason]).toEqual(["result", expect.stringMatching(/cannot be read/)])
      expect(error.cause).toBeInstanceOf(Error)
    }
  })
})

describe("a container mutated by a getter during encoding", () => {
  const changing = (change: () => void): Array<unknown> => {
    const get = (): number => {
      change()
      return 0
    }
    return Object.defineProperty([0], 0, { get, enumerable: true, configurable: true })
  }

  it("keeps its initial length if it is an array, and is rejected if it is a Map or Set", () => {
    const array: Array<unknown> = changing(() => array.length < 9 && array.push(1))
    expect(decode(encode(array))).toEqual([0])
    const map: Map<unknown, unknown> = new Map([[1, changing(() => map.set(2, 2))]])
    expect(() => encode(map)).toThrow(/changes while it is read/)
    const set: Set<unknown> = new Set([changing(() => set.add(2))])
    expect(() => encode(set)).toThrow(/changes while it is read/)
  })
})

describe("an arbitrary value", () => {
  const anything = fc.anything({
    withBigInt: true,
    withBoxedValues: true,
    withDate: true,
    withMap: true,
    withNullPrototype: true,
    withObjectString: true,
    withSet: true,
    withSparseArray: true,
    withTypedArray: true,
    stringUnit: "binary",
  })

  it("is rejected or round-trips, with no silent loss", async () => {
    const law = fc.property(anything, (candidate) => {
      const bytes = attempt(() => encode(candidate))
      return bytes === undefined || same(decode(bytes), candidate)
    })
    await fc.assert(law, { numRuns: runs(3000) })
  })

  it("in a state is rejected or restored exactly", async () => {
    const law = fc.property(anything, (field) => {
      const bytes = attempt(() => encodeLegacyState({ field }))
      expect(bytes === undefined ? { field } : decodeState(bytes)).toStrictEqual({ field })
    })
    await fc.assert(law, { numRuns: runs(3000) })
  })
})

describe("nesting depth", () => {
  const wraps: ReadonlyArray<(inner: unknown) => unknown> = [
    (inner) => [inner],
    (inner) => ({ inner }),
    (inner) => new Map([[inner, 0]]),
    (inner) => new Set([inner]),
  ]
  const nested = (wrap: (inner: unknown) => unknown, depth: number): unknown =>
    Array.from({ length: depth }).reduce<unknown>((inner) => wrap(inner), 0)

  it.for(wraps)("is limited for each kind of container", (wrap) => {
    const deepest = nested(wrap, NESTING_DEPTH_MAX)
    expect(same(decode(encode(deepest)), deepest)).toBe(true)
    const { reason } = refusal(() => encode(nested(wrap, NESTING_DEPTH_MAX + 1)))
    expect(reason).toBe(`is nested deeper than ${NESTING_DEPTH_MAX} levels, or cyclic`)
    expect(() => encodeLegacyState({ field: nested(wrap, NESTING_DEPTH_MAX - 1) })).not.toThrow()
    expect(() => encodeLegacyState({ field: nested(wrap, NESTING_DEPTH_MAX) })).toThrow(/nested deeper/)
  })

  it("is unbounded in a cycle, so cycles are rejected", () => {
    const cycle: { next?: unknown } = {}
    cycle.next = cycle
    const { path, reason } = refusal(() => encode(cycle))
    expect([path, reason]).toEqual([
      `value${".next".repeat(NESTING_DEPTH_MAX)}`,
      expect.stringMatching(/or cyclic/),
    ])
    expect(refusal(() => encodeLegacyState(cycle)).reason).toMatch(/reachable by two paths/)
  })
})

describe("a shared reference", () => {
  it("is encoded twice in a value, and rejected in a state, which must be a tree", async () => {
    const containers = value.filter((part) => typeof part === "object" && part !== null)
    const law = fc.property(containers, (part) => {
      expect(decode(encode([part, part]))).toHaveLength(2)
      const { path, reason } = refusal(() => encodeLegacyState({ a: { part }, b: new Map([["k", part]]) }))
      expect([path, reason]).toEqual(['state.b.get("k")', expect.stringMatching(/reachable by two paths/)])
    })
    await fc.assert(law, { numRuns: runs(100) })
  })

  it("includes a buffer under two views, which a restore would separate", () => {
    const buffer = new ArrayBuffer(8)
    const [head, tail] = [new Uint8Array(buffer, 0, 4), new Uint8Array(buffer, 4)]
    expect(refusal(() => encodeLegacyState({ head, tail })).path).toBe("state.tail")
    expect(() => encodeLegacyState({ head, tail: tail.slice() })).not.toThrow()
  })

  it("is tracked per call, so the next state may hold the same object", () => {
    const part = [1]
    expect(() => encodeLegacyState({ part, bad: Symbol("s") })).toThrow(Unsupported)
    expect(encodeLegacyState({ part })).toEqual(encodeLegacyState({ part }))
  })
})

describe("an actor that is itself a container", () => {
  it.for([new Money([["CHF", 1]]), new List(1, 2), new Moment(0), new Bits(1)])("is rejected", (actor) => {
    const { path, reason } = refusal(() => encodeLegacyState(actor))
    expect([path, reason]).toEqual(["state", expect.stringMatching(/holds more than its fields/)])
  })
})

function refusal(write: () => unknown): Unsupported {
  try {
    write()
  } catch (error) {
    if (error instanceof Unsupported) return error
    throw error
  }
  throw new Error("it was not refused")
}

/** Returns the result, or undefined if the value is unsupported. Any other error fails the test. */
function attempt<Result>(write: () => Result): Result | undefined {
  try {
    return write()
  } catch (error) {
    if (error instanceof Unsupported) return undefined
    throw error
  }
}

function raise(): never {
  throw new Error("this was called")
}

it("encodes built-in types from another realm, such as a test runner's", () => {
  const made: unknown = runInNewContext(
    `({ list: [1, { deep: true }], map: new Map([["a", 1]]), set: new Set([2]), at: new Date(3), bytes: new Uint8Array([4]) })`,
  )
  const here = {
    list: [1, { deep: true }],
    map: new Map([["a", 1]]),
    set: new Set([2]),
    at: new Date(3),
    bytes: new Uint8Array([4]),
  }
  expect(encode(made)).toEqual(encode(here))
  expect(() => encode(runInNewContext(`new (class Money {})()`))).toThrow(/an instance of Money/)
})
