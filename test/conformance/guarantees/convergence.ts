import { expect } from "vitest"
import type { Bank, Register } from "../bank.ts"

/** Once writes stop, all replicas reach the same state. */
export function converges(bank: Bank, it: Register): void {
  it("brings all replicas to the same state after concurrent writes", async () => {
    const callers = await bank.scattered("both")
    await Promise.all(
      Array.from({ length: 50 }, (_, i) => callers.map((wallet) => wallet.deposit(BigInt(i)))).flat(),
    )
    const states = () =>
      new Set(bank.group.hosts.map(({ status }) => status.map((partition) => partition.stateDigest()).join()))
    await expect.poll(() => states().size, { timeout: bank.timeoutMs }).toBe(1)
  })
}
