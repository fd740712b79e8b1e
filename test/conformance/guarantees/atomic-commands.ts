import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** No other command comes between what a command reads and what it writes. */
export function isAtomic(bank: Bank, it: Register): void {
  it("executes the calls of callers at different replicas one after the other", async () => {
    const wallets = await bank.scattered("once")
    const told = await bank.whilePeersLag(() =>
      Promise.all(wallets.flatMap((wallet) => Array.from({ length: 60 }, () => wallet.deposit(1n)))),
    )
    expect(told.toSorted((a, b) => Number(a - b))).toEqual(told.map((_, i) => BigInt(i + 1)))
    expect(await bank.wallet("once").balance()).toBe(BigInt(told.length))
  })
}
