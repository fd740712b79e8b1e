import {
  ByteWriter,
  decodeOutcomes,
  markOutcomeRolledBack,
  NO_VALUES,
  splitOutcomes,
  type Outcome,
  type RefusalReason,
  Unsupported,
  writeRefusedOutcome,
  writeReturnedOutcome,
  writeThrownErrorOutcome,
  unlessMalformed,
  markError,
  downgradeOutcome,
  withoutErrorMark,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { same, value } from "./canonical/value.ts"
import { forged } from "./forgery.ts"
import { text, wellFormed } from "./text.ts"
import { runs } from "./runs.ts"

const refusals = [
  "UnknownActor",
  "UnknownMethod",
  "InvalidArgument",
  "ResultUnsupported",
  "ResultTooLarge",
  "StateUnsupported",
  "QueryChangedState",
  "Nondeterminism",
  "AsyncCommand",
  "SessionExpired",
  "NumberReused",
  "Postponed",
  "Forbidden",
  "Throttled",
  "Backlogged",
] as const satisfies ReadonlyArray<RefusalReason>

const outcome: fc.Arbitrary<Outcome> = fc.oneof(
  fc.record({ _tag: fc.constant("Returned" as const), value }),
  fc.record({ _tag: fc.constant("Threw" as const), code: text, data: value }),
  fc.record({
    _tag: fc.constant("Refused" as const),
    reason: fc.constantFrom(...refusals),
    detail: wellFormed,
  }),
)

function written(outcomes: ReadonlyArray<Outcome>, form = NO_VALUES.identity): Buffer {
  const writer = new ByteWriter(16)
  for (const one of outcomes) {
    const start = writer.length
    switch (one._tag) {
      case "Returned":
        writeReturnedOutcome(writer, one.value, form)
        break
      case "Threw":
        writeThrownErrorOutcome(writer, one.code, one.data, form)
        if ("isException" in one) markError(writer, start)
        break
      case "Refused":
        writeRefusedOutcome(writer, one.reason, one.detail)
    }
    if ("isUndone" in one) markOutcomeRolledBack(writer, start)
  }
  return writer.take()
}

describe("the outcomes of a batch", () => {
  it("are encoded by concatenation", async () => {
    const law = fc.property(fc.array(outcome, { maxLength: 6 }), (outcomes) => {
      const parts = splitOutcomes(written(outcomes), outcomes.length)
      expect(parts).toEqual(outcomes.map((one) => written([one])))
    })
    await fc.assert(law)
  })

  it("round-trip in order", async () => {
    const law = fc.property(fc.array(outcome, { maxLength: 6 }), (outcomes) => {
      return same(decodeOutcomes(written(outcomes), outcomes.length), outcomes)
    })
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("have equal bytes only if they are equal, because replicas vote on their digest", async () => {
    const law = fc.property(outcome, outcome, (a, b) => written([a]).equals(written([b])) === same(a, b))
    await fc.assert(law, { numRuns: runs(1000) })
  })

  it("are malformed if the count is wrong", async () => {
    const law = fc.property(fc.array(outcome, { maxLength: 4 }), fc.nat(8), (outcomes, count) => {
      const read = unlessMalformed(() => decodeOutcomes(written(outcomes), count))
      return (read !== undefined) === (count === outcomes.length)
    })
    await fc.assert(law, { numRuns: runs(300) })
  })

  it("with corrupted bytes are malformed or re-encode to the same bytes", async () => {
    const counts = { understood: 0, malformed: 0 }
    const genuine = fc
      .array(outcome, { minLength: 2, maxLength: 2 })
      .map((two) => written(two, NO_VALUES.wire))
    const law = fc.property(forged(genuine), (bytes) => {
      const read = unlessMalformed(() => decodeOutcomes(bytes, 2))
      counts[read === undefined ? "malformed" : "understood"]++
      return read === undefined || written(read, NO_VALUES.wire).equals(bytes)
    })
    const [buffer, marked] = [Buffer.from("001400000400", "hex"), Buffer.from("040b00000000", "hex")]
    await fc.assert(law, { numRuns: runs(2000), examples: [[buffer], [marked]] })
    expect(Math.min(counts.understood, counts.malformed)).toBeGreaterThan(runs(2000) / 10)
  })

  it.for([
    ["an unknown kind", "04"],
    ["an undone result", "030000"],
    ["an unknown refusal reason", "021100"],
    ["a non-string code", "01000400"],
    ["an unknown value tag", "0013"],
  ] as const)("are malformed with %s", ([, hex]) => {
    expect(unlessMalformed(() => decodeOutcomes(Buffer.from(hex, "hex"), 1))).toBe(undefined)
  })

  it("match golden values that must never change", () => {
    expect(written([{ _tag: "Returned", value: null }]).toString("hex")).toBe("0000")
    expect(written([{ _tag: "Threw", code: "No", data: 1 }]).toString("hex")).toBe("010b024e6f0401")
    for (const [index, reason] of refusals.entries())
      expect([...written([{ _tag: "Refused", reason, detail: "" }])]).toEqual([2, index, 0])
  })
})

describe("an outcome that cannot be encoded", () => {
  const writing: ReadonlyArray<readonly [string, (writer: ByteWriter) => void, string]> = [
    ["a result", (writer) => writeReturnedOutcome(writer, [1, Symbol("s")]), "result[1]"],
    ["data of an error", (writer) => writeThrownErrorOutcome(writer, "Code", { a: Symbol("s") }), "data.a"],
    ["a non-string code", (writer) => writeThrownErrorOutcome(writer, 404 as never, null), "code"],
  ]

  it.for(writing)("leaves the writer unchanged, and the error has the path: %s", ([, write, path]) => {
    const writer = new ByteWriter()
    writeReturnedOutcome(writer, "before")
    const { length } = writer
    expect(() => write(writer)).toThrow(Unsupported)
    expect(() => write(writer)).toThrow(expect.objectContaining({ path }))
    expect(writer.length).toBe(length)
  })

  it("because of a lone surrogate in a refusal's detail gets a replacement character instead", () => {
    const writer = new ByteWriter()
    writeRefusedOutcome(writer, "UnknownActor", "no \uD800 here")
    expect(decodeOutcomes(writer.take(), 1)).toEqual([
      { _tag: "Refused", reason: "UnknownActor", detail: "no \uFFFD here" },
    ])
  })
})

it("marks an error that looks like an exception, but not for earlier clients and groups", () => {
  const outcomeFor = (client: string): Buffer => {
    const writer = new ByteWriter()
    writeThrownErrorOutcome(writer, "CardError", null)
    markError(writer, 0)
    markOutcomeRolledBack(writer, 0)
    downgradeOutcome(writer, 0, { client, isListing: false, hasDetailedOutcomes: true })
    return writer.take()
  }
  const [marked, earlier] = [outcomeFor("shop--rqh0_1"), outcomeFor("shop--rq00_1")]
  const threw = { _tag: "Threw", code: "CardError", data: null, isUndone: true }
  expect([marked[1], ...decodeOutcomes(marked, 1)]).toEqual([4, { ...threw, isException: false }])
  expect([earlier, withoutErrorMark(marked)].flatMap((bytes) => decodeOutcomes(bytes, 1))).toEqual([
    threw,
    threw,
  ])
})

it.each([
  ["Throttled", "200 50 2", "a--r--e0f_0", "a--r--r0f_0", /exceeded its rate limit of 200 calls per second$/],
  ["Backlogged", "full", "shop--r0000_1", "shop--rq000_1", /^full$/],
  ["Stuck", "skipped", "shop--rq000_1", "shop--rqh00_1", /^skipped$/],
  ["Moved", "256 tags", "shop--rqh00_1", "shop--rqhm0_1", /^the actor is in a partition that this version/],
  ["Moved", "4", "shop--rqh00_1", "shop--rqhm0_1", /^the group has got more partitions/],
  ["Forbidden", "no", "c0123", "c0123_1", /^no$/],
] as const)(
  "a replay gives %s (%s) only to a client that could read it",
  (reason, detail, old, later, said) => {
    const [first, second] = [old, later].flatMap((client) => {
      const writer = new ByteWriter()
      writeRefusedOutcome(writer, reason, detail)
      downgradeOutcome(writer, 0, { client, isListing: false, hasDetailedOutcomes: true })
      return decodeOutcomes(writer.take(), 1)
    })
    expect(first).toEqual({ _tag: "Refused", reason: "InvalidArgument", detail: expect.stringMatching(said) })
    expect(second).toEqual({ _tag: "Refused", reason, detail })
  },
)
