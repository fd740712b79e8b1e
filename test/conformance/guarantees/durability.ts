import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** What was answered outlives every process. */
export function isDurable(bank: Bank, it: Register): void {
  it("has everything when all of its replicas come back", async () => {
    const wallet = (i: number) => bank.wallet(`w${i % 5}`)
    await Promise.all(Array.from({ length: 50 }, (_, i) => wallet(i).deposit(BigInt(i))))
    await bank.group.stopAll()
    await bank.group.startAll()
    await using reader = await bank.group.connect()
    const balances = await Promise.all(
      Array.from({ length: 5 }, (_, i) => reader.actor(bank.actor, `w${i}`).balance()),
    )
    expect(balances).toEqual(Array.from({ length: 5 }, (_, i) => BigInt(10 * i + 5 * 45)))
  })
}
