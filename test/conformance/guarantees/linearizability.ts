import { expect, it } from "vitest"
import type { Bank } from "../bank.ts"

/** Reads and writes seem to happen one after the other, each between its beginning and its answer. (Herlihy and Wing, 1990.) */
export function isLinearizable(bank: Bank): void {
  it("shows a caller what another one was told", async () => {
    await using other = await bank.group.connect()
    const theirs = other.actor(bank.actor, "shared", { reads: "linearizable" })
    for (let cents = 1n; cents <= 10n; cents++) {
      expect(await bank.wallet("shared").deposit(1n)).toBe(cents)
      expect(await theirs.balance()).toBe(cents)
    }
  })
}
