import { describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { errorOf } from "./bank.ts"
import { limit, LONG, messagingOf, shopIn, WITH_MESSAGING } from "./shop.ts"

describe.each(WITH_MESSAGING)("a full backlog with %s", (_name, mode) => {
  it("refuses new commands, and answers the repetition of one that it has executed", async () => {
    const Shop = shopIn(mode)
    await using group = await HostGroup.start([Shop])
    await using client = await group.connect()
    const order = (idempotencyKey: string) => client.actor(Shop, "a", { idempotencyKey }).order()
    expect(await order("first")).toBe(1)
    await limit(group, { classBacklogBytes: 10 })
    expect(await errorOf(order("second"))).toMatchObject({ _tag: "Overloaded", tookEffect: "no" })
    expect([await order("first"), await client.actor(Shop, "a").count()]).toEqual([1, 1])
  })

  it("lets a caller cancel a recurring timer, and rolls back the actor's other commands", async () => {
    const Shop = shopIn(mode)
    await using group = await HostGroup.start([Shop])
    await using client = await group.connect()
    const shop = client.actor(Shop, "a")
    await shop.beat()
    await expect.poll(() => messagingOf(group)[0]?.executed, LONG).toBeGreaterThan(2)
    await limit(group, { classBacklogBytes: 10 })
    const order = () => client.actor(Shop, "a", { idempotencyKey: "once" }).order()
    expect(await errorOf(order())).toMatchObject({ _tag: "Overloaded", tookEffect: "no" })
    await shop.rest()
    await expect.poll(() => messagingOf(group), LONG).toMatchObject([{ timers: 0, deadLetters: 1 }])
    await limit(group, {})
    expect([await shop.count(), await order()]).toEqual([0, 1])
  })
})
