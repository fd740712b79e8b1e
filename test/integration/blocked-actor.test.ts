import { Command, connect, primaryBackup, Replicated } from "lockstep"
import { develop } from "lockstep/develop"
import { expect, it, vi } from "vitest"

vi.setConfig({ testTimeout: 60_000 })

@Replicated({ name: "Shop", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
class Shop {
  sold = 0

  @Command()
  sell(): number {
    return ++this.sold
  }

  /** Awaits an external service that never responds. */
  @Command()
  async charge(): Promise<number> {
    await new Promise(() => undefined)
    return ++this.sold
  }
}

it("a command that awaits forever blocks no other actor, even one called in the same turn", async () => {
  await using group = await develop([Shop])
  await using client = await connect({ servers: group.servers, limits: { windowMax: 8, deadlineMs: 3000 } })
  const shop = (key: string) => client.actor(Shop, key)
  await shop("b").sell()
  const stuck = Array.from({ length: 20 }, (_, i) => shop(`stuck ${i}`).charge())
  const ended = Promise.allSettled(stuck)
  expect(await shop("b").sell()).toBe(2)
  const together = [shop("one more").charge(), shop("b").sell()] as const
  void together[0].catch(() => undefined)
  expect(await together[1]).toBe(3)
  expect((await ended).every(({ status }) => status === "rejected")).toBe(true)
  expect(await shop("b").sell()).toBe(4)
})
