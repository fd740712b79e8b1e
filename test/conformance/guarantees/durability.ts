import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** Acknowledged writes survive the restart of every process. */
export function isDurable(bank: Bank, it: Register): void {
  it("keeps every write across a restart of all replicas", async () => {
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
