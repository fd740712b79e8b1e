import { expect } from "vitest"
import { HostGroup } from "../../groups/hosts.ts"
import type { Bank, Register } from "../bank.ts"
import { walletIn } from "../wallet.ts"

/** No caller gets a result that only faulty replicas returned, and the client identifies those replicas. */
export function masksWrongAnswers(bank: Bank, it: Register): void {
  it("returns correct results while one replica returns wrong ones, and names that replica", async () => {
    const wrong = walletIn(bank.mode, { miscountsBy: 1n })
    await using group = await HostGroup.start([bank.actor], {
      server: bank.group.server,
      group: "masking",
      hosting: (replica) => (replica === "r0" ? { actors: [wrong] } : {}),
    })
    await using client = await group.connect()
    const wallet = client.actor(bank.actor, "masked")
    for (let cents = 1n; cents <= 20n; cents++) {
      expect(await wallet.deposit(1n)).toBe(cents)
      expect(await wallet.balance()).toBe(cents)
    }
    await expect.poll(() => [...client.counts.dissents.keys()], { timeout: bank.timeoutMs }).toEqual(["r0"])
  })
}
