import { setTimeout as sleep } from "node:timers/promises"
import { type ActorContext, Command, primaryBackup, Query, Replicated } from "lockstep"
import { expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"

const soon = { timeout: 60_000 }
const TILLS = ["a", "b", "c", "d"]

@Replicated({
  name: "test/Till",
  version: 1,
  mode: primaryBackup({ replication: "synchronous" }),
  messaging: true,
})
class Till {
  receipts: Array<number> = []

  @Command()
  sell(receipt: number, context: ActorContext): void {
    for (const till of TILLS) context.send(Till, till).book(receipt)
  }

  @Command()
  async book(receipt: number): Promise<void> {
    await sleep(2)
    this.receipts.push(receipt)
  }

  @Command()
  closeAt(atMs: number, context: ActorContext): void {
    context.send(Till, context.key, { at: atMs }).close()
  }

  @Command()
  close(context: ActorContext): void {
    context.delete()
  }

  @Query()
  booked(): ReadonlyArray<number> {
    return this.receipts
  }
}

it("primaries deliver each message once across partitions and restarts, and a timer outlives them all", async () => {
  await using group = await HostGroup.start([Till], { create: { partitions: 2, checkpointEveryBatches: 20 } })
  await using client = await group.connect()
  const isWhole = (): boolean =>
    group.hosts.every(({ status }) => status.every(({ term }) => term?.inSync.length === 3))
  const receipts: Array<number> = []
  for (const replica of group.names) {
    await expect.poll(isWhole, soon).toBe(true)
    const sell = (): Promise<void> => client.actor(Till, "shop").sell(receipts.push(receipts.length) - 1)
    await Promise.all(Array.from({ length: 30 }, sell))
    await group.stop(replica)
    await group.startAll([replica])
  }
  for (const till of TILLS) await expect.poll(() => client.actor(Till, till).booked(), soon).toEqual(receipts)

  await expect.poll(isWhole, soon).toBe(true)
  await client.actor(Till, "a").closeAt(Date.now() + 1000)
  await group.stopAll()
  await group.startAll()
  const keys = async (): Promise<ReadonlyArray<string>> => {
    const found: Array<string> = []
    for await (const key of client.keys(Till)) found.push(key)
    return found.toSorted()
  }
  await expect.poll(keys, soon).toEqual(["b", "c", "d", "shop"])
  const actors = () => group.hosts.map(({ status }) => status.reduce((sum, one) => sum + one.actors, 0))
  await expect.poll(actors, soon).toEqual([4, 4, 4])
})
