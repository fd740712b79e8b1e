import { expect, it } from "vitest"
import type { Bank } from "../bank.ts"

/** No other command comes between what a command reads and what it writes. */
export function isAtomic(bank: Bank): void {
  it("executes each call once, one after the other, and a query sees what was answered before it", async () => {
    const wallet = bank.wallet("once")
    const told = await Promise.all(Array.from({ length: 200 }, () => wallet.deposit(1n)))
    expect(told.toSorted((a, b) => Number(a - b))).toEqual(
      Array.from({ length: 200 }, (_, i) => BigInt(i + 1)),
    )
    expect(await wallet.balance()).toBe(200n)
  })
}
