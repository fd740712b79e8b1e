import * as fc from "fast-check"
import { expect, inject, it } from "vitest"
import { propertySeedOf } from "../infra/vitest/property-seed.ts"

it("gives a property the seed of the run", async () => {
  const failing = fc.assert(fc.property(fc.nat(), () => false))
  await expect(failing).rejects.toThrow(`seed: ${inject("propertySeed")},`)
})

it("keeps one seed in the gate, and draws fresh ones in the full tier", () => {
  expect([{}, { TEST_SUITE: "edit" }, { TEST_SUITE: "ci" }].map(propertySeedOf)).toEqual([1, 1, 1])
  for (const env of [{ TEST_SUITE: "quick" }, { TEST_SUITE: "runtime" }, { PROPERTY_SEED: "fresh" }])
    expect(new Set([env, env, env].map(propertySeedOf)).size).toBeGreaterThan(1)
})

it("repeats a given seed, and refuses anything else", () => {
  expect(propertySeedOf({ TEST_SUITE: "quick", PROPERTY_SEED: "-361868058" })).toBe(-361_868_058)
  expect(() => propertySeedOf({ PROPERTY_SEED: "" })).toThrow("must be an integer")
})
