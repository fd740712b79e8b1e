import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** A caller's reads are consistent with its own earlier writes and reads (Terry et al., 1994). */
export function keepsSessions(bank: Bank, it: Register): void {
  const loosest = bank.mode.traits.reads.includes("bounded") ? { reads: { maxStalenessMs: 60_000 } } : {}

  it("lets a caller read its own writes, even with stale reads", async () => {
    const wallet = bank.wallet("session", loosest)
    for (let cents = 1n; cents <= 20n; cents++) {
      await wallet.deposit(1n)
      expect(await wallet.balance()).toBe(cents)
    }
  })

  it("never shows a caller an older state than it has already seen", async () => {
    const wallet = bank.wallet("monotonic", loosest)
    const deposits = Promise.all(Array.from({ length: 20 }, () => bank.wallet("monotonic").deposit(1n)))
    const seen: Array<bigint> = []
    for (let i = 0; i < 20; i++) seen.push(await wallet.balance())
    await deposits
    expect(seen).toEqual(seen.toSorted((a, b) => Number(a - b)))
  })
}
