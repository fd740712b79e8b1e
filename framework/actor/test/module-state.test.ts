import { Command, Query, Replicated } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { mode, returned, Stage } from "./stage.ts"

/** A module-level cache, as is common in application code. */
const totals = new Map<string, number>()
const rates = { eur: 1, usd: 2 }
const squares = new Map<number, number>()

@Replicated({ name: "Order", version: 1, mode })
class Order {
  prices: Array<number> = []

  @Command()
  add(price: number): number {
    return this.prices.push(price * rates.usd)
  }

  @Query()
  total(): number {
    const known = totals.get("order") ?? this.prices.reduce((sum, price) => sum + price, 0)
    totals.set("order", known)
    return known
  }

  @Query()
  squared(n: number): number {
    if (!squares.has(n)) squares.set(n, n * n)
    return squares.get(n) ?? 0
  }
}

describe("module-level state", () => {
  it("makes a call fail if a freshly started replica would return a different result", () => {
    const stage = new Stage("checked", Order)
    stage.call(Order, "add", 1)
    expect(stage.call(Order, "total")).toEqual(returned(2))
    stage.call(Order, "add", 1)
    expect(stage.call(Order, "total")).toMatchObject({ _tag: "Refused", reason: "Nondeterminism" })
  })

  it("is allowed as a cache that does not affect results", () => {
    const stage = new Stage("checked", Order)
    for (const n of [2, 3, 2]) expect(stage.call(Order, "squared", n)).toEqual(returned(n * n))
    expect(squares.size).toBe(2)
  })

  it("may be initialized after its module has started hosting the class", () => {
    @Replicated({ name: "Early", version: 1, mode })
    class Early {
      @Query()
      first(): number {
        return later[0] ?? 0
      }
    }
    const stage = new Stage("checked", Early)
    const later = [7]
    expect(stage.call(Early, "first")).toEqual(returned(7))
  })
})
