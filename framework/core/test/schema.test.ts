import {
  decodeEnvelope,
  areClassVersionsEqual,
  Malformed,
  schemaRejectionReason,
  OPERATOR_SOURCE,
  type Schema,
  SCHEMA_ACTOR_TYPES_MAX,
  CORE_ENTRIES,
  unlessMalformed,
} from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { forged } from "./forgery.ts"
import { runs } from "./runs.ts"

const type = fc.stringMatching(/^[A-Za-z][A-Za-z0-9._/-]{0,30}$/)
const anySchema: fc.Arbitrary<Schema> = fc.record({
  number: fc.maxSafeNat(),
  versions: fc
    .uniqueArray(fc.tuple(type, fc.maxSafeNat()), { selector: ([name]) => name, maxLength: 8 })
    .map((versions) => new Map(versions)),
})

function schema(number: number, versions: Readonly<Record<string, number>>): Schema {
  return { number, versions: new Map(Object.entries(versions)) }
}

const current = schema(3, { Account: 2, Bank: 1 })

function rejectionOf(next: Schema, source = OPERATOR_SOURCE): string | undefined {
  return schemaRejectionReason(next, { source, current })
}

describe("a schema in the log", () => {
  it("round-trips, and its bytes do not depend on class order", async () => {
    const law = fc.property(anySchema, ({ number, versions }) => {
      const bytes = CORE_ENTRIES.encode("Upgrade", { number, versions })
      expect(decodeEnvelope(bytes)).toEqual({ _tag: "Upgrade", schema: { number, versions } })
      expect(
        CORE_ENTRIES.encode("Upgrade", { number, versions: new Map([...versions].toReversed()) }),
      ).toEqual(bytes)
    })
    await fc.assert(law)
  })

  it("with corrupted bytes is malformed or re-encodes to the same bytes", async () => {
    const law = fc.property(forged(anySchema.map((one) => CORE_ENTRIES.encode("Upgrade", one))), (bytes) => {
      const envelope = unlessMalformed(() => decodeEnvelope(bytes))
      return envelope?._tag !== "Upgrade" || CORE_ENTRIES.encode("Upgrade", envelope.schema).equals(bytes)
    })
    await fc.assert(law, { numRuns: runs(2000) })
  })

  it("has limits on the number of classes and the length of their names", () => {
    const many = new Map(Array.from({ length: SCHEMA_ACTOR_TYPES_MAX + 1 }, (_, i) => [`T${i}`, 1]))
    expect(() => decodeEnvelope(CORE_ENTRIES.encode("Upgrade", { number: 1, versions: many }))).toThrow(
      /more than 1024/,
    )
    const long = CORE_ENTRIES.encode("Upgrade", schema(1, { ["T".repeat(129)]: 1 }))
    expect(() => decodeEnvelope(long)).toThrow(Malformed)
  })

  it("is accepted from an operator with the next number and a newer version or a new class", () => {
    expect(rejectionOf(schema(4, { Account: 3, Bank: 1 }))).toBeUndefined()
    expect(rejectionOf(schema(4, { Account: 2, Bank: 1, Clerk: 7 }))).toBeUndefined()
  })

  const refused: ReadonlyArray<readonly [what: string, next: Schema, why: RegExp]> = [
    ["the current number again", schema(3, { Account: 3, Bank: 1 }), /has number 3, expected 4/],
    ["a number that skips one", schema(5, { Account: 3, Bank: 1 }), /has number 5, expected 4/],
    ["no class", schema(4, {}), /no class/],
    [
      "an invalid version",
      schema(4, { Account: 3, Bank: 1, Clerk: 0 }),
      /version of Clerk must be a positive integer, got 0/,
    ],
    ["an earlier version", schema(4, { Account: 1, Bank: 2 }), /downgrade Account from version 2 to 1/],
    ["nothing new", schema(4, { Bank: 1, Account: 2 }), /identical to the current one/],
  ]

  it.each(refused)("is rejected if it has %s", (_, next, why) => {
    expect(rejectionOf(next)).toMatch(why)
  })

  it("may omit a class", () => {
    expect(rejectionOf(schema(4, { Account: 2 }))).toBeUndefined()
  })

  it.each(["client.c", "replica.r0", "operator.x", ""])("is rejected from the source %j", (source) => {
    expect(rejectionOf(schema(4, { Account: 3, Bank: 1 }), source)).toMatch(/is not an operator/)
  })

  it("may have any versions if it is the first, because the log does not record the earlier ones", () => {
    const unstated = schema(0, { Account: 5 })
    const first = schema(1, { Account: 1 })
    expect(schemaRejectionReason(first, { source: OPERATOR_SOURCE, current: unstated })).toBeUndefined()
  })
})

describe("areClassVersionsEqual", () => {
  it("compares classes and versions, ignoring order", () => {
    expect(areClassVersionsEqual(current.versions, new Map([...current.versions].toReversed()))).toBe(true)
    expect(areClassVersionsEqual(current.versions, new Map([["Account", 2]]))).toBe(false)
    expect(areClassVersionsEqual(current.versions, schema(3, { Account: 2, Bank: 2 }).versions)).toBe(false)
  })
})
