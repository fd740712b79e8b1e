import { runInNewContext } from "node:vm"
import {
  ByteWriter,
  checkState,
  copyState,
  decode,
  decodeState,
  encode,
  encodeState,
  type LargeFieldMarks,
  LEGACY_FORM,
  OpaqueValue,
  type StateOptions,
  unlessMalformed,
  Unsupported,
  valueClass,
  ValueClasses,
  writeState,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { Random } from "../../../testing/src/scheduler/random.ts"
import {
  Amount,
  AMOUNT,
  changeAtRandom,
  describeGraph,
  NOT_DATA,
  ODD_DATA,
} from "../../../testing/src/workloads/odd-values.ts"
import { runs } from "../runs.ts"
import { fields as ordinaryFields } from "./value.ts"

const values = new ValueClasses([AMOUNT])
const check = (fields: object, marks: LargeFieldMarks = { largeFields: undefined, stateBytes: 0 }) =>
  checkState(fields, values, marks)
const reload = (fields: object, options?: StateOptions) =>
  decodeState(encodeState(fields, values.wire, options), values)
const zeros = (length: number) => Array.from({ length }, () => 0)

function graphOf(random: Random): object {
  const data = {}
  for (let left = random.integer(1, 15); left > 0; left--) changeAtRandom(data, random)
  return { data, again: data }
}

describe("data in a field", () => {
  it.each(Object.entries(ODD_DATA))("passes the check, and is restored exactly: %s", (_, make) => {
    const fields = { field: make() }
    expect(check(fields)).toBeUndefined()
    expect(describeGraph(reload(fields, { accepts: "nothing" }))).toEqual(describeGraph(fields))
  })

  it("is the same after encoding as after copying, and the copy shares no object", () => {
    for (let seed = 0; seed < runs(3000, 60); seed++) {
      const fields = graphOf(new Random(seed))
      const copy = copyState(fields, values.wire)
      if (copy instanceof Unsupported) throw copy
      for (const other of [reload(fields), copy.fields])
        expect(describeGraph(other), `seed ${seed}`).toEqual(describeGraph(fields))
      const visited = new Set<object>()
      for (const one of [fields, copy.fields]) encodeState(one, values.wire, { visited })
    }
  })

  it.each(["0", "9", "19", "length", "extra"])(
    "keeps each attribute of %s in a long array, and is unchanged itself",
    (key) => {
      for (let bits = 0; bits < 8; bits++) {
        const [writable, enumerable, configurable] = [(bits & 1) > 0, (bits & 2) > 0, (bits & 4) > 0]
        const fields = { list: [...zeros(20).keys()] }
        Reflect.defineProperty(fields.list, key, { value: 20, writable, enumerable, configurable })
        const before = describeGraph(fields)
        const copy = Reflect.get(copyState(fields, values.wire), "fields")
        expect([reload(fields), copy, fields].map(describeGraph)).toEqual([before, before, before])
      }
    },
  )

  it("may be deeper than the stack, and have four billion holes", () => {
    const fields = {
      chain: zeros(20_000).reduce<object>((next) => ({ next }), {}),
      far: Object.assign([], { 4e9: 1 }),
    }
    expect(encodeState(reload(fields)).equals(encodeState(fields))).toBe(true)
    expect(reload(fields)["far"]).toHaveLength(4e9 + 1)
  })

  it("has the bytes of Lockstep 0.2.0 if that version can store it", async () => {
    const law = fc.property(ordinaryFields, (fields) =>
      encodeState(fields).equals(encodeState(fields, LEGACY_FORM)),
    )
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("has pinned bytes for each later tag", () => {
    const holes = Object.freeze(Object.assign([], { 1: Buffer.of(9) }))
    expect(
      encodeState({ a: holes, b: holes, c: Object.freeze(new Amount(1n)) }, values.wire).toString("hex"),
    ).toBe(
      [
        "1003",
        "0b0161",
        "170f0102",
        "0b013102140109",
        "0b066c656e677468000402",
        "0b0162",
        "1600",
        "0b0163",
        "181506416d6f756e740701",
      ].join(""),
    )
    expect(encode({ b: null, a: null }, "value", values.wire).toString("hex")).toBe("13020b0162000b016100")
  })
})

describe("anything else in a field", () => {
  it.each(Object.entries(NOT_DATA))("is refused with its path, and salvaged alone: %s", (_, make) => {
    const fields = { before: 1, lines: [2, make(), 3], after: 4 }
    const refusal = {
      path: expect.stringMatching(/^state\.lines\[1\]/),
      reason: expect.stringContaining(": "),
    }
    expect([check(fields), copyState(fields, values.wire)]).toMatchObject([refusal, refusal])
    expect(writeState(new ByteWriter(), fields, values.wire, { accepts: "losses" })).toMatchObject({
      isExact: false,
      loss: refusal,
    })
    const salvaged = reload(fields, { accepts: "losses" })
    expect(salvaged).toEqual({ before: 1, lines: [2, expect.anything(), 3], after: 4 })
    expect(check(salvaged)).toBeUndefined()
  })

  it.each(["get", "set", "value"])("is found in a long array without running it: %s", (part) => {
    let calls = 0
    const list = Object.defineProperty(zeros(20), 7, { [part]: () => ++calls })
    expect([copyState({ list }, values.wire), calls]).toMatchObject([{ path: "state.list[7]" }, 0])
  })

  it("keeps its entries and data properties in a salvage, and its place as a key", () => {
    class Stock extends Map<unknown, number> {
      site = "north"
    }
    const { stock, error } = reload(
      {
        stock: new Stock([
          [Math.abs, 1],
          [Math.sin, 2],
        ]),
        error: new Error("late"),
      },
      { accepts: "losses" },
    )
    expect([[...(stock as Stock).values()], (stock as Stock).site]).toEqual([[1, 2], "north"])
    expect(Object.getOwnPropertyNames(error)).toEqual(["message"])
  })

  class Fee {
    currency = "EUR"
    #parts = [3n]
    get parts() {
      return this.#parts
    }
    get next() {
      return new Fee()
    }
    get broken() {
      return BigInt("x")
    }
  }
  it.each<[string, unknown, unknown]>([
    ["a RegExp", /a+/gi, { source: "a+", flags: "gi", lastIndex: 0 }],
    ["an error", new Error("late"), { message: "late" }],
    ["a DOMException", new DOMException("late"), { name: "Error", message: "late", code: 0 }],
    ["no clock reading", [new File([], "f"), new (class extends Event {})("e")], [{}, {}]],
    ["an ArrayBuffer", Uint8Array.of(1, 2).buffer, { bytes: Uint8Array.of(1, 2) }],
    ["a DataView", new DataView(Uint8Array.of(1, 2).buffer, 1), { bytes: Uint8Array.of(2) }],
    ["a boxed primitive", Object(7n), { contents: 7n }],
    ["a URL", new URL("https://example.com/a"), expect.objectContaining({ href: "https://example.com/a" })],
    ["Headers", new Headers({ a: "1" }), { contents: [["a", "1"]] }],
    ["private fields", new Fee(), { currency: "EUR", parts: [3n], next: { currency: "EUR" } }],
    ["symbols as keys", { [Symbol("a")]: 1, [Symbol("a")]: 2 }, { "Symbol(a)": 1, "Symbol(a)_": 2 }],
    [
      "a symbol on an array",
      Object.assign([0], { [Symbol("a")]: 1 }),
      Object.assign([0], { "Symbol(a)": 1 }),
    ],
  ])("keeps the hidden contents in a salvage: %s", (_, value, kept) => {
    const { first, second } = reload({ first: value, second: value }, { accepts: "losses" })
    expect(first).toEqual(kept)
    expect(second).toBe(first)
  })

  const bytes = Uint8Array.of(1, 2)
  it.each<[string, unknown, unknown]>([
    ["a proxy", new Proxy({ a: [1] }, {}), { a: [1] }],
    ["overlapping bytes", [bytes, bytes.subarray(1)], [Uint8Array.of(1, 2), Uint8Array.of(2)]],
    ["an object of another realm", runInNewContext("new Map([[1, [{}]]])"), new Map([[1, [{}]]])],
  ])("is replaced by a copy if that loses nothing: %s", (_, field, copy) => {
    expect([check({ field }), reload({ field })]).toStrictEqual(["copy", { field: copy }])
    expect(() => reload({ field }, { accepts: "nothing" })).toThrow(Unsupported)
  })
})

describe("the check", () => {
  it.each<[object, unknown]>([
    [{ a: zeros(255) }, undefined],
    [{ a: zeros(256), b: 1 }, new Set(["a"])],
    [{ a: zeros(200), b: zeros(100) }, new Set(["a"])],
    [{ a: zeros(200), b: zeros(5000) }, new Set(["b"])],
    [Object.fromEntries(zeros(257).entries()), "all"],
  ])("marks the largest fields until 256 values remain (%#)", (fields, largeFields) => {
    const marks = { largeFields: undefined, stateBytes: 0 }
    expect([check(fields, marks), marks.largeFields]).toEqual([undefined, largeFields])
    expect(check({ ...fields, "lockstep/answers": 1 }, marks)).toBeInstanceOf(Unsupported)
  })
})

describe("an instance of a value class", () => {
  it("is opaque to a reader without its class, who writes the same bytes", () => {
    const bytes = encodeState({ sum: new Amount(3n) }, values.wire)
    expect(decodeState(bytes)).toStrictEqual({ sum: new OpaqueValue("Amount", 3n) })
    expect(encodeState(decodeState(bytes))).toEqual(bytes)
  })

  it("is opaque if its stored data does not decode, and malformed as an argument", () => {
    const sum = new OpaqueValue("Amount", "three")
    expect(reload({ sum })).toStrictEqual({ sum })
    expect(() => decode(encode(sum), values.arguments)).toThrow(/`decode` function of Amount rejects/)
  })

  it("costs a Map no entry if `decode` returns one constant for two keys", () => {
    const zero = new Amount(0n)
    const constants = new ValueClasses([{ ...AMOUNT, decode: () => zero }])
    const fees = new Map([
      [new Amount(0n), "tea"],
      [new Amount(0n), "jam"],
    ])
    expect(() => encodeState({ fees }, constants.wire)).toThrow(/^state\.fees has two equal values as keys/)
    expect(() => decode(encode(fees, "", constants.wire), constants.arguments)).toThrow(/a key twice/)
    const salvaged = decodeState(encodeState({ fees }, constants.wire, { accepts: "losses" }), constants)
    expect([salvaged["fees"], reload({ fees })["fees"]]).toMatchObject([{ size: 2 }, { size: 2 }])
  })

  it("is not data once it has changed into something that does not come back", () => {
    const lossy = new ValueClasses([
      valueClass(URL, { name: "URL", encode: String, decode: (text) => new URL(text.toLowerCase()) }),
    ])
    const url = new URL("a:/b")
    encodeState({ url }, lossy.wire)
    url.pathname = "/B"
    expect(() => encodeState({ url }, lossy.wire)).toThrow(
      /^state\.url does not come back from the `decode` function of URL/,
    )
  })
})

/** `FUZZ_MINUTES=10` tries fresh seeds for that long. */
const fuzzMs = Number(process.env["FUZZ_MINUTES"] ?? 0) * 60_000

it("decodes damaged bytes to their one value, or throws Malformed", { timeout: fuzzMs + 120_000 }, () => {
  const [first, untilMs] = [fuzzMs > 0 ? Date.now() : 0, Date.now() + fuzzMs]
  const tree = encode(
    [{ b: Buffer.of(1), a: new Amount(2n), 1: new Map([[new Date(1), new Set([0.5])]]) }],
    "",
    values.wire,
  )
  const counts = { accepted: 0, malformed: 0 }
  for (let seed = first; seed < first + runs(1000, 30) || Date.now() < untilMs; seed++) {
    const random = new Random(seed)
    const state = encodeState(graphOf(random), values.wire)
    for (let i = 0; i < 100; i++) {
      const isState = i % 4 > 0
      const bytes = damaged(isState ? state : tree, random)
      const again = unlessMalformed(() =>
        isState
          ? encodeState(decodeState(bytes, values), values.wire)
          : encode(decode(bytes, values.wire), "", values.wire),
      )
      counts[again ? "accepted" : "malformed"]++
      if (again?.equals(bytes) === false)
        throw new Error(`seed ${seed}: ${bytes.toString("hex")} is not canonical`)
    }
  }
  if (fuzzMs > 0) console.info(counts)
  expect(Math.min(counts.accepted, counts.malformed)).toBeGreaterThan(30)
})

function damaged(original: Buffer, random: Random): Buffer {
  const bytes = [...original]
  const somewhere = () => random.integer(0, bytes.length)
  for (let left = random.pick([1, 1, 2, 4]); left > 0; left--) {
    const inserted = random.chance(0.2)
      ? bytes.slice(somewhere()).slice(0, random.integer(0, 12))
      : [random.integer(0, random.pick([7, 25, 255]))]
    bytes.splice(somewhere(), random.pick([0, 1, 1, inserted.length]), ...inserted)
  }
  return Buffer.from(bytes)
}
