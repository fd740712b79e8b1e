import { Command, type HostOptions, Query, Replicated } from "lockstep"
import { describe, expect, it } from "vitest"
import { caughtUp, HostGroup } from "../groups/hosts.ts"
import { FOUR_MODES } from "./modes.ts"

describe("a group that has run without data directories", { timeout: 240_000 }, () => {
  it.each(FOUR_MODES)(
    "gets them replica by replica with %s, and then survives a restart of all",
    async (_, mode) => {
      @Replicated({ name: "Account", version: 1, mode })
      class Account {
        cents = 0

        @Command()
        deposit(): void {
          this.cents += 100
        }

        @Query()
        balance(): number {
          return this.cents
        }
      }
      const hosting = { determinism: "guarded" } as const
      await using group = await HostGroup.start([Account], { disks: false, hosting })
      const production = (replica: string): Partial<HostOptions> => ({
        environment: "production",
        accept: ["single-copy-log"],
        dataDir: group.dataDir(replica),
      })
      const keys = ["first", ...group.names]
      const deposit = async (key: string): Promise<void> => {
        await using client = await group.connect()
        await client.actor(Account, key).deposit()
        if (mode.kind === "multi-master") await client.converged()
      }
      await deposit("first")
      for (const replica of group.names) {
        await group.stop(replica)
        await group.start(replica, production(replica))
        await caughtUp(group.hosts)
        await deposit(replica)
      }
      await group.stopAll()
      for (const replica of group.names) await group.start(replica, production(replica))
      await caughtUp(group.hosts)
      await using client = await group.connect()
      const balances = await Promise.all(keys.map((key) => client.actor(Account, key).balance()))
      expect(balances).toEqual(keys.map(() => 100))
    },
  )
})
