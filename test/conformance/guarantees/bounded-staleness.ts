import { setTimeout as sleep } from "node:timers/promises"
import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

const MAX_STALENESS_MS = 100

/** A stale read sees at least every write acknowledged more than `maxStalenessMs` earlier. */
export function boundsStaleness(bank: Bank, it: Register): void {
  it("shows one caller's acknowledged write to the others once the bound has passed", async () => {
    const isOffered = bank.mode.traits.reads.includes("bounded")
    const readers = await bank.scattered(
      "stale",
      isOffered ? { reads: { maxStalenessMs: MAX_STALENESS_MS } } : {},
    )
    await bank.whilePeersLag(async () => {
      for (let cents = 1n; cents <= 3n; cents++) {
        await bank.wallet("stale").deposit(1n)
        await sleep(MAX_STALENESS_MS)
        for (const reader of readers) expect(await reader.balance()).toBe(cents)
      }
    })
  })
}
