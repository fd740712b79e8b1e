import { OUTBOX_CLASS } from "@lockstep/actor"
import { type Build, digest } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { assertCanSucceed, canSucceed, changesVersions } from "../../../src/modes/state-machine/succession.ts"

function buildOf(semantics: number, ...types: ReadonlyArray<string>): Build {
  const id = digest(`${semantics} ${types.join()}`)
  const classes = new Map(types.map((type) => [type, { version: 1, fields: [] }]))
  return { digest: id, code: id, classes, parts: new Map([["framework", String(semantics)]]) }
}

describe("a build that lacks a class", () => {
  it("may follow, and changes the schema", () => {
    const [before, next] = [buildOf(4, "Till", "Coupon", OUTBOX_CLASS.type), buildOf(4, "Till")]
    expect([canSucceed(next, before), changesVersions(before, next)]).toEqual([true, true])
  })

  it.each([
    ["first deploy this version of Lockstep", buildOf(3, "Till", "Coupon"), buildOf(4, "Till")],
    ["earlier version of Lockstep", buildOf(4, "Till", "Coupon"), buildOf(3, "Till")],
    ["messaging cannot be turned off", buildOf(4, "Till", OUTBOX_CLASS.type), buildOf(4, "Till")],
  ])("is refused with the words: %s", (words, before, next) => {
    expect(canSucceed(next, before)).toBe(false)
    expect(() => assertCanSucceed(next, before, 1)).toThrow(words)
  })
})
