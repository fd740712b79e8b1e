import { describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { limit, LONG, messagingOf, shopIn, WITH_MESSAGING } from "./shop.ts"

describe.each(WITH_MESSAGING)("a full backlog with %s", (_name, mode) => {
  it("ends a storm of messages between two partitions, and then serves the class again", async () => {
    const Shop = shopIn(mode)
    await using group = await HostGroup.start([Shop], { create: { partitions: 2 } })
    await using client = await group.connect()
    await limit(group, { classBacklogBytes: 2 ** 20, partitionBacklogBytes: 2 ** 20 })
    await client.actor(Shop, "a").tell()
    const isOver = () => messagingOf(group).every((one) => one.deadLetters > 0 && one.backlogBytes < 2 ** 19)
    await expect.poll(isOver, LONG).toBe(true)
    await expect
      .poll(
        () =>
          client
            .actor(Shop, "a")
            .order()
            .catch(() => 0),
        LONG,
      )
      .toBe(1)
  })
})
