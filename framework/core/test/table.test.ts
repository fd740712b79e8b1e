import { inspect } from "node:util"
import {
  decodeState,
  encode,
  encodeState,
  Malformed,
  Table,
  type TableKey,
  undoingReasonOf,
  valueClass,
} from "@lockstep/core"
import { describe, expect, expectTypeOf, it } from "vitest"

class Money {
  readonly #cents: number
  constructor(cents: number) {
    this.#cents = cents
  }
  cents(): number {
    return this.#cents
  }
}
valueClass(Money, {
  name: "TableMoney",
  encode: (money) => money.cents(),
  decode: (cents) => new Money(cents),
})

const keysOf = (entries: Iterable<[unknown, unknown]>): Array<unknown> => Array.from(entries, ([key]) => key)

function refusalOf(write: () => unknown): string | undefined {
  try {
    write()
  } catch (error) {
    return undoingReasonOf(error)
  }
  return undefined
}

describe("a table without a replica", () => {
  it("sorts numbers, then strings by code point, then arrays part by part", () => {
    const sorted = [
      -1e300,
      -2,
      -0.5,
      0,
      2,
      10,
      "",
      "\0",
      "10",
      "2",
      "\uffff",
      "😀",
      [],
      [2],
      [2, "a"],
      [10],
      ["a"],
    ]
    const table = new Table(sorted.toReversed().map((key) => [key, null]))
    expect(keysOf(table)).toEqual(sorted)
    expect(keysOf(table.range({ reverse: true, limit: 2 }))).toEqual([["a"], [10]])
    expect(keysOf(table.range({ gt: -Infinity, lt: Infinity }))).toEqual(sorted.slice(0, 6))
    expect(table.has(-0)).toBe(true)
  })

  it("finds strings by their start, and arrays by their first parts", () => {
    const table = new Table(["ad", "ada", "adam", ["ada", 1], ["ada", 2], ["adam", 1]].map((key) => [key, 0]))
    expect(keysOf(table.range({ prefix: "ada" }))).toEqual(["ada", "adam"])
    expect(keysOf(table.range({ prefix: ["ada"], gt: ["ada", 1] }))).toEqual([["ada", 2]])
  })

  it("copies values, and keeps the order of their keys and their classes", () => {
    const line = { tags: ["a"], at: new Date(5), amount: new Money(7) }
    const table = new Table([[1, line]])
    line.tags.push("b")
    expect(table.get(1)).not.toBe(table.get(1))
    expect(Object.entries(table.get(1)!)).toEqual([
      ["tags", ["a"]],
      ["at", new Date(5)],
      ["amount", expect.any(Money)],
    ])
    expect(table.get(1)!.amount.cents()).toBe(7)
  })

  it("makes a change of a returned value a type error", () => {
    const table = new Table<
      string,
      { count: number; tags: Array<string>; by: Map<string, { n: number }>; amount: Money; extra: unknown }
    >()
    const change = (item = table.get("a")!): void => {
      // @ts-expect-error the change would be lost
      item.count++
      // @ts-expect-error the change would be lost
      item.tags.push("b")
      // @ts-expect-error the change would be lost
      item.by.get("x")!.n = 1
      expectTypeOf(item.amount).toEqualTypeOf<Money>()
      table.set("a", { ...item, count: item.count + 1 })
    }
    expect(change).toThrow(TypeError)
  })

  it("shows a range as it was, so that a loop may change the table", () => {
    const table = new Table(Array.from({ length: 100 }, (_, i) => [i, i]))
    for (const [key] of table) table.set(key + 1000, 0).delete(key)
    expect([table.size, table.range().next().value]).toEqual([100, [1000, 0]])
    expect([table.delete(1000), table.delete(1000)]).toEqual([true, false])
  })

  it("refuses an invalid or oversized entry with the reason, and stays unchanged", () => {
    const table = new Table<TableKey, unknown>([["é".repeat(256), "x".repeat(65_000)]])
    const refusals = [
      [Number.NaN, 1],
      [[["nested"]], 1],
      ["\ud800", 1],
      ["é".repeat(257), 1],
      [1, undefined],
      [1, { pay: () => 1 }],
      [1, new Table()],
      [1, "x".repeat(65_536)],
      [1, Array.from({ length: 1e5 }, () => "x".repeat(1e4))],
    ].map(([key, value]) => refusalOf(() => table.set(key as TableKey, value)))
    expect(refusals).toEqual(
      [
        /finite/,
        /finite/,
        /well-formed/,
        /514 bytes/,
        /undefined/,
        /value\.pay is a function/,
        /is a Table/,
        /65536/,
        /65536/,
      ].map((text) => expect.stringMatching(text)),
    )
    expect([table.size, table.get("x".repeat(1000))]).toEqual([1, undefined])
    expect(() => table.get(undefined as never)).toThrow(/finite number/)
    expect(() => table.range({ limit: -1 })).toThrow(/limit/)
  })

  it("takes pairs like a Map, and says so", () => {
    expect([
      ...new Table([
        [2, "a"],
        [1, "b"],
        [2, "c"],
      ]),
    ]).toEqual([
      [1, "b"],
      [2, "c"],
    ])
    expect(refusalOf(() => new Table(["ada", "grace"] as never))).toMatch("pass array.entries()")
  })

  it("prints its entries", () => {
    expect(inspect(new Table([[1, "a"]]))).toBe("Table(1) { 1 => 'a' }")
  })
})

describe("the encoding of a table", () => {
  const table = new Table<string | number, unknown>([
    [1, "one"],
    ["b", { n: 2n }],
  ])

  it("has fixed bytes, and rejects any part of them", () => {
    const bytes = encodeState({ t: table })
    expect(bytes.toString("hex")).toMatchInlineSnapshot(
      `"10010b01741900020901bff0000000000000050b036f6e65030263000710010b016e0702"`,
    )
    expect(decodeState(bytes)).toEqual({ t: table })
    for (let end = 0; end < bytes.length; end++)
      expect(() => decodeState(bytes.subarray(0, end))).toThrow(Malformed)
  })

  it("exists only for a field of its own", () => {
    expect(() => encode(table)).toThrow(/value is a Table, which can only be a field/)
    expect(() => encodeState({ all: [table] })).toThrow(/state\.all\[0\] is a Table/)
    expect(() => encodeState({ a: table, b: table })).toThrow(
      /state\.b is a Table that another field holds too/,
    )
    expect(decodeState(encodeState({ all: [table] }, undefined, { accepts: "losses" }))).toEqual({
      all: [new Map(table)],
    })
  })
})
