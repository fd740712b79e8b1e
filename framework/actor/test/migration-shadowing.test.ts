import { Command, Replicated } from "@lockstep/actor"
import { expect, it } from "vitest"
import { mode, Stage } from "./stage.ts"

it("refuses a migration that keeps a field which would shadow a getter, and names the field", () => {
  @Replicated({ name: "Order", version: 1, mode })
  class Order1 {
    total = 0
    prices: Array<number> = []
    @Command()
    add(price: number): number {
      this.prices.push(price)
      return (this.total += price)
    }
  }
  @Replicated({ name: "Order", version: 2, mode, migrations: { 1: (state) => ({ ...state, discount: 0 }) } })
  class Order2 {
    prices: Array<number> = []
    discount = 0
    get total(): number {
      return this.prices.reduce((sum, price) => sum + price, 0) - this.discount
    }
    @Command()
    add(price: number): number {
      this.prices.push(price)
      return this.total
    }
  }
  const old = new Stage("guarded", Order1)
  old.noteChanges()
  old.call(Order1, "add", 5)
  const next = new Stage("guarded", Order2)
  for (const row of old.takeChanges(1)) next.actors.restore(row)
  expect(next.call(Order2, "add", 7)).toMatchObject({
    reason: "StateUnsupported",
    detail: expect.stringContaining("kept the field total, which would hide"),
  })
})
