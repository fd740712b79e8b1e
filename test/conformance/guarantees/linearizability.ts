import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/**
 * Each read and write appears to take effect atomically, between its call and its return (Herlihy and Wing,
 * 1990).
 */
export function isLinearizable(bank: Bank, it: Register): void {
  it("shows an acknowledged write to callers at all replicas, even while replication lags", async () => {
    const isOffered = bank.mode.traits.reads.includes("linearizable")
    const readers = await bank.scattered("shared", isOffered ? { reads: "linearizable" } : {})
    await bank.whilePeersLag(async () => {
      for (let cents = 1n; cents <= 10n; cents++) {
        expect(await bank.wallet("shared").deposit(1n)).toBe(cents)
        for (const reader of readers) expect(await reader.balance()).toBe(cents)
      }
    })
  })
}
