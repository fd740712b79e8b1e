import { describe, expect, it } from "vitest"
import {
  crdtFieldsAdapter,
  EWFlag,
  LWWRegister,
  MVRegister,
  ORMap,
  ORSet,
  PNCounter,
} from "../../src/crdt/index.ts"
import { Garden } from "./garden.ts"
import { Peer } from "./group.ts"

// CRDTs also work outside an actor, so actor classes can be unit-tested directly.

describe("a PNCounter", () => {
  it("is exact at any size, and throws if a number would lose precision", () => {
    const counter = new PNCounter()
    counter.add()
    counter.add(-3)
    expect(counter.value).toBe(-2)
    counter.add(2n ** 70n)
    expect(counter.exact).toBe(2n ** 70n - 2n)
    expect(() => counter.value).toThrow("Read `exact`")
    expect(() => counter.add(0.5)).toThrow("takes a safe integer")
  })
})

describe("registers and flags", () => {
  it("hold only the last value set", () => {
    const [last, several, flag] = [new LWWRegister<Date>(), new MVRegister<string>(), new EWFlag()]
    expect([last.value, several.values, flag.value]).toEqual([undefined, [], false])
    last.set(new Date(5))
    several.set("a")
    several.set("b")
    flag.enable()
    expect([last.value, several.values, flag.value]).toEqual([new Date(5), ["b"], true])
    flag.disable()
    expect(flag.value).toBe(false)
  })
})

describe("sets and maps", () => {
  it("compare elements and keys by value, not by identity", () => {
    const set = new ORSet<{ readonly x: number }>()
    set.add({ x: 1 })
    set.add({ x: 1 })
    set.add({ x: 2 })
    set.remove({ x: 2 })
    expect([set.size, set.has({ x: 1 }), [...set]]).toEqual([1, true, [{ x: 1 }]])
  })

  it("contain a key only while its value is non-empty", () => {
    const map = new ORMap<string, ORMap<string, PNCounter>>(() => new ORMap(() => new PNCounter()))
    const [shelf, book] = [map.at("shelf"), map.at("shelf").at("book")]
    expect([map.size, map.get("shelf")]).toEqual([0, undefined])
    book.add(2)
    expect([map.keys, shelf.keys]).toEqual([["shelf"], ["book"]])
    shelf.remove("book")
    expect([map.size, map.has("shelf"), book.value]).toEqual([0, false, 0])
    book.add(1)
    expect([...map].map(([key, inner]) => [key, inner.at("book").value])).toEqual([["shelf", 1]])
  })
})

describe("a CRDT field", () => {
  it("cannot be reassigned, because the assignment would not replicate", () => {
    const a = new Peer("a", crdtFieldsAdapter, Garden)
    expect(() => a.run((garden) => Object.assign(garden, { set: new ORSet() }))).toThrow(
      "state.set was reassigned",
    )
  })

  it("is identified by name and type, so two versions of a class can write concurrently", () => {
    class Older {
      readonly count = new PNCounter()
    }
    class Newer {
      readonly count = new ORSet<string>()
    }
    const [old, young] = [new Peer("a", crdtFieldsAdapter, Older), new Peer("b", crdtFieldsAdapter, Newer)]
    const [first, second] = [old.run(({ count }) => count.add(2)), young.run(({ count }) => count.add("x"))]
    old.hear(second)
    young.hear(first)
    expect([old.actor.count.value, young.actor.count.values]).toEqual([2, ["x"]])
    expect(young.row).toEqual(old.row)
  })
})
