import { Command, Replicated, stateMachine } from "lockstep"
import { expect, it } from "vitest"
import { HostGroup } from "../../../test/groups/hosts.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "test/Wallet", version: 1, mode })
class Wallet {
  euros = 0

  @Command()
  deposit(euros: number): number {
    return (this.euros += euros)
  }
}

@Replicated({
  name: "test/Wallet",
  version: 2,
  mode,
  migrations: { 1: ({ euros }: { readonly euros: number }) => ({ cents: euros * 100 }) },
})
class WalletOfCents {
  cents = 0

  @Command()
  deposit(cents: number): number {
    return (this.cents += cents)
  }
}

it("a new build started without upgradeSchema does not re-execute past calls, even before the first checkpoint", async () => {
  await using group = await HostGroup.start([Wallet])
  await using client = await group.connect()
  expect(await client.actor(Wallet, "ada").deposit(20)).toBe(20)
  await group.stopAll()

  for (const replica of group.names) await group.start(replica, { actors: [WalletOfCents] })
  expect(await client.actor(WalletOfCents, "ada").deposit(1)).toBe(2001)
  await group.stopAll()
  await expect(group.start("r0")).rejects.toThrow(/has an actor of type test\/Wallet at version 2/)
})
