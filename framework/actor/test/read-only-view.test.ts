import { isDeepStrictEqual } from "node:util"
import { deserialize, serialize } from "node:v8"
import { defineActor, Query, Replicated } from "@lockstep/actor"
import { ActorError, encode, encodeState, type Mode } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { tryReadOnly } from "../src/read-only-view.ts"

const mode = {
  kind: "test",
  replicas: 1,
  traits: { executes: "primary", decides: "primary", reads: ["linearizable"] },
} as const satisfies Mode

@Replicated({ name: "Depot", version: 1, mode })
class Depot {
  count = 0
  list = [{ n: 2 }, { n: 1 }]
  map = new Map([["a", { n: 1 }]])
  other = new Map([["b", { n: 2 }]])
  set = new Set([{ n: 1 }])
  date = new Date(5)
  bytes = new Uint8Array([1, 2])
  frozen = Object.freeze({ inner: { n: 1 } })

  @Query()
  size(): number {
    return this.#size()
  }

  #size(): number {
    return this.list.length
  }
}

function onView(code: (depot: Depot) => unknown, readsMax?: number): { readonly value: unknown } | undefined {
  const depot = new Depot()
  const result = tryReadOnly(defineActor(Depot), depot, (view) => code(view as Depot), readsMax) // of that class
  expect(encodeState(depot)).toEqual(encodeState(new Depot()))
  return result
}

const spoil = (item: { n: number } | undefined): unknown => item && item.n++

describe("a read-only view", () => {
  it.each<[string, (depot: Depot) => unknown]>([
    ["a private method", (d) => d.size()],
    ["all fields", (d) => Object.entries(d)],
    [
      "array methods",
      (d) => [d.list.toSorted((a, b) => a.n - b.n), d.list.concat(d.list), Array.isArray(d.list)],
    ],
    [
      "identity",
      (d) => [d.list.map((item) => d.list.indexOf(item)), [...d.set].map((item) => d.set.has(item))],
    ],
    ["a Map", (d) => [d.map.get("a"), d.map.size, new Map(d.map), [...d.map.keys()], d.map instanceof Map]],
    ["dates and bytes", (d) => [d.date.toISOString(), Buffer.from(d.bytes).toString("hex")]],
    ["a frozen object", (d) => ({ ...d.frozen })],
    ["JSON", (d) => JSON.stringify(d)],
    ["V8's serializer", (d) => deserialize(serialize({ list: d.list, map: d.map }))],
    ["a clone that it changes", (d) => structuredClone({ top: d.list.slice(), map: d.map }).top.map(spoil)],
  ])("gives the actor's own result for %s", (_, code) => {
    expect(encode(onView(code))).toEqual(encode({ value: code(new Depot()) }))
  })

  it.each<[string, (depot: Depot) => unknown]>([
    ["sets a field", (d) => d.count++],
    ["adds a field", (d) => Object.assign(d, { more: 1 })],
    ["deletes a property", (d) => Reflect.deleteProperty(d.list, 0)],
    ["appends", (d) => d.list.push({ n: 3 })],
    ["freezes", (d) => Object.freeze(d.list)],
    ["writes through a descriptor", (d) => spoil(Object.getOwnPropertyDescriptor(d.list, 0)?.value)],
    ["clears a Map", (d) => d.map.clear()],
    ["changes a Map's value", (d) => spoil(d.map.get("a"))],
    ["changes an iterated value", (d) => spoil([...d.map][0]?.[1])],
    ["changes a Set's item", (d) => d.set.forEach(spoil)],
    ["changes a date", (d) => d.date.setTime(6)],
    ["changes bytes", (d) => new DataView(d.bytes.buffer).setUint8(0, 9)],
    ["writes inside a frozen object", (d) => spoil(d.frozen.inner)],
    ["catches the error of its write", (d) => expect(() => d.list.pop()).toThrow("read-only")],
    ["passes it to native code", (d) => Map.prototype.has.call(d.map, "a")],
    ["compares Maps natively", (d) => isDeepStrictEqual(d.map, d.other)],
    ["returns a promise", async (d) => d.count],
  ])("gives no result, and keeps the actor, if the code %s", (_, code) => {
    expect(onView(code)).toBeUndefined()
  })

  it("rethrows a refusal, unless a write came first", () => {
    expect(() => onView(refuse)).toThrow(ActorError)
    expect(onView((d) => [d.count++, refuse()])).toBeUndefined()
  })

  it("gives no result beyond its limit of reads", () => {
    expect([10, 100].map((limit) => onView((d) => d.list.map(({ n }) => n), limit))).toEqual([
      undefined,
      { value: [2, 1] },
    ])
  })
})

function refuse(): never {
  throw new ActorError("No")
}
