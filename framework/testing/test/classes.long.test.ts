import { primaryBackup } from "@lockstep/replication"
import { simulate } from "@lockstep/testing"
import { describe, expect, it } from "vitest"
import { fewAreSold, shopOf, trade } from "./shop.ts"

describe.each(["synchronous", "semi-synchronous", "asynchronous"] as const)("a %s shop", (replication) => {
  const Shop = shopOf(`test/Shop-${replication}`, primaryBackup({ replication }))

  it("passes although it reads its context", () => {
    const commands: typeof trade = [...trade, (shop) => shop.left()]
    expect(simulate(Shop, { commands, firstSeed: 2, seeds: 20 }).answered).toBeGreaterThan(500)
  })

  it("has its invariant checked after commands that read their context", () => {
    const run = () => simulate(Shop, { commands: trade, firstSeed: 2, seeds: 20, invariants: fewAreSold })
    expect(run).toThrow(/few are sold" does not hold/)
  })
})
