import { encodeState, OpaqueValue, Table, type TableKey } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { snapshotOfStored } from "../../runtime/src/inspection/actor-snapshot.ts"
import { GRAPHS } from "../../testing/src/workloads/odd-values.ts"
import { ANSWER_SCHEMAS } from "../src/readers/inspection/answers.ts"
import { compareCopies, type ReplicaSnapshot } from "../src/readers/inspection/comparison.ts"
import { describeDissent, type ReplicaEvidence } from "../src/readers/inspection/evidence.ts"

/** Returns a replica's snapshot of a row with these fields. */
function copy(
  replica: string,
  fields: object,
  { position = 5, version = 1, bytesMax = 100_000 } = {},
): ReplicaSnapshot {
  const { "lockstep/answers": reserved, ...own }: { "lockstep/answers"?: Uint8Array } = fields
  const row = Buffer.concat([Buffer.of(version, 0), encodeState(own, undefined, { reserved })])
  return {
    ...snapshotOfStored({ type: "Cart", key: "ada" }, { read: () => row }, bytesMax, { _tag: "Page" }),
    replica,
    position,
  }
}

function diff(a: object, b: object, options = {}): ReadonlyArray<string> {
  const { differences } = compareCopies([copy("r0", a, options), copy("r1", b, options)], [])
  return differences.map(({ path, values }) => `${path}: ${values.map(({ text }) => text).join(" | ")}`)
}

describe("the diff of two copies", () => {
  it.each<[string, object, object, ReadonlyArray<string>]>([
    ["a nested field", { a: { b: [1, { c: 2 }] } }, { a: { b: [1, { c: 2n }] } }, ["a.b[1].c: 2 | 2n"]],
    ["an item", { a: [1] }, { a: [1, undefined] }, ["a[1]: (missing) | undefined"]],
    [
      "a key",
      { m: new Map([[1, "x"]]) },
      { m: new Map([["1", "x"]]) },
      ["m.get(1): 'x' | (missing)", `m.get("1"): (missing) | 'x'`],
    ],
    ["an element", { s: new Set(["a"]) }, { s: new Set(["a", "b"]) }, ['s.has("b"): false | true']],
    ["the order", { s: new Set([1, 2]) }, { s: new Set([2, 1]) }, ["s (order): [ 1, 2 ] | [ 2, 1 ]"]],
    ["the order of fields", { a: 1, b: 2 }, { b: 2, a: 1 }, ["(order of fields): a, b | b, a"]],
    ["a zero's sign", { "x y": 0 }, { "x y": -0 }, ['["x y"]: 0 | -0']],
    ["a value", { a: new OpaqueValue("D", "1") }, { a: new OpaqueValue("D", "2") }, ["a: D('1') | D('2')"]],
    ["a hole", { a: Object.assign([], { 1: 1 }) }, { a: [0, 1] }, ["a[0]: <omitted>('a hole') | 0"]],
    ["freezing", { a: Object.freeze([]) }, { a: [] }, [expect.stringContaining("a (sharing, attributes")]],
    ["a kind of value", { a: [] }, { a: new Set() }, ["a: [] | Set(0) {}"]],
    [
      "hidden results",
      { "lockstep/answers": Uint8Array.of(1) },
      {},
      [expect.stringMatching(/^\(results kept for idempotency keys\)/)],
    ],
  ])("names %s", (_, a, b, expected) => expect(diff(a, b)).toEqual(expected))

  it.each(Object.entries(GRAPHS))("finds a difference beside %s, whole or cut", (_, make) => {
    for (const bytesMax of [100_000, 2000])
      expect(diff({ a: [1, make()] }, { a: [2, make()] }, { bytesMax })).toEqual(["a[0]: 1 | 2"])
  })

  it("shows long texts from shortly before their first difference", () => {
    const [start, shown] = ["x".repeat(2000), "x".repeat(40)]
    expect(diff({ t: `${start}a` }, { t: `${start}b` })).toEqual([`t: …'${shown}a' | …'${shown}b'`])
  })

  it("invents no difference where large fields were cut, and misses none", () => {
    const items = Array.from({ length: 1000 }, (_, i) => `item ${i}`)
    const options = { bytesMax: 1000 }
    expect(diff({ items }, { items: items.with(1, "x".repeat(50)) }, options)).toEqual([
      `items[1]: 'item 1' | '${"x".repeat(50)}'`,
    ])
    expect(diff({ items, n: 1 }, { items: items.with(999, ""), n: 1 }, options)).toEqual([
      expect.stringMatching(/^items \(beyond the part shown\): digest/),
    ])
  })
})

describe("the diff of two tables", () => {
  const table = (...entries: ReadonlyArray<readonly [TableKey, unknown]>) => ({ t: new Table(entries) })

  it("names the size, and each entry that differs", () => {
    expect(diff(table([["a", 1], { n: 1 }], ["b", 0]), table([["a", 1], { n: 2 }]))).toEqual([
      "t.size: 2 | 1",
      't.get("b"): 0 | (missing)',
      "t.get([ 'a', 1 ]).n: 1 | 2",
    ])
  })

  it("shows an instance of a value class without the class", () => {
    const [a, b] = [table([1, new OpaqueValue("D", "1")]), table([1, new OpaqueValue("D", "2")])]
    expect(diff(a, b)).toEqual(["t.get(1): D('1') | D('2')"])
  })

  it("misses no difference in the end of a large value", () => {
    const start = "x".repeat(60_000)
    expect(diff(table([1, `${start}a`]), table([1, `${start}b`]))).toEqual([
      expect.stringMatching(/^t.get\(1\) \(beyond the part shown\)/),
    ])
  })

  it("invents no difference where one copy shows fewer entries", () => {
    const entries = Array.from({ length: 30 }, (_, i) => [i, 0] as const)
    expect(diff(table(...entries), table(...entries.slice(1)))).toEqual([
      "t.size: 30 | 29",
      "t.get(0): 0 | (missing)",
    ])
  })

  it("names a differing page of idempotency keys, though the rows are equal", () => {
    const copies = ["r0", "r1"].map((replica) =>
      Object.assign(copy(replica, { n: 1 }), { pages: [{ tree: 0, page: 3, digest: replica }] }),
    )
    expect(compareCopies(copies, [])).toMatchObject({
      verdict: "diverged",
      differences: [{ path: "(results kept for idempotency keys), page 0.3" }],
    })
  })
})

describe("the verdict on copies", () => {
  it("is no divergence if their positions differ", () => {
    expect(compareCopies([copy("r0", { n: 1 }), copy("r1", { n: 2 }, { position: 6 })], [])).toMatchObject({
      verdict: "unsettled",
      summary: "The copies of r0, r1 differ, but were read at positions 5, 6. That is no sign of a fault.",
    })
  })

  it("leaves a lagging replica out of a divergence", () => {
    const copies = [copy("r0", { n: 1 }), copy("r1", { n: 0 }, { position: 4 }), copy("r2", { n: 2 })]
    expect(compareCopies(copies, [])).toMatchObject({
      verdict: "diverged",
      differences: [{ path: "n", values: [{ replicas: ["r0"] }, { replicas: ["r2"] }] }],
    })
  })
})

describe("the evidence of several replicas", () => {
  const place = { group: "main", partition: 0, isSigned: false }
  const record = (replica: string, ...samples: ReadonlyArray<ReplicaSnapshot>): ReplicaEvidence => ({
    replica,
    kind: "answers",
    seq: 5,
    timeMs: 0,
    digest: "same",
    commands: [],
    votes: new Map([["r1", "0123456789"]]),
    samples: samples.map((one) => [one]),
    notes: [],
  })

  it("is compared at the position that their samples share", () => {
    const records = [
      record("r0", copy("r0", { n: 1 }, { position: 6 }), copy("r0", { n: 5 }, { position: 9 })),
      record("r1", copy("r1", { n: 2 }, { position: 7 }), copy("r1", { n: 6 }, { position: 9 })),
    ]
    expect(describeDissent(place, records, []).actors[0]?.summary).toMatch(
      /differ at position 9: the state has diverged/,
    )
  })

  it("says so if only the caller has seen a difference", () => {
    expect(describeDissent(place, [record("r0"), record("r1")], [])).toMatchObject({
      isConfirmed: false,
      notes: [
        "The caller reports a result with digest 01234567 from r1, which has recorded another one.",
        "The replicas' own records show no difference.",
      ],
    })
  })
})

it("an answer with a field that cannot be decoded is refused", () => {
  const actor = copy("r0", { n: 1 })
  const isValid = (fields: unknown) =>
    ANSWER_SCHEMAS.Actor.safeParse({ actor: { ...actor, fields }, logMs: 0 }).success
  expect([actor.fields, [{ name: "n", value: Buffer.of(255) }], null].map(isValid)).toEqual([
    true,
    false,
    false,
  ])
})
