import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** No other command runs between a command's reads and its writes. */
export function isAtomic(bank: Bank, it: Register): void {
  it("serializes commands that callers send to different replicas", async () => {
    const wallets = await bank.scattered("once")
    const results = await bank.whilePeersLag(() =>
      Promise.all(wallets.flatMap((wallet) => Array.from({ length: 60 }, () => wallet.deposit(1n)))),
    )
    expect(results.toSorted((a, b) => Number(a - b))).toEqual(results.map((_, i) => BigInt(i + 1)))
    expect(await bank.wallet("once").balance()).toBe(BigInt(results.length))
  })
}
