import { openConnection } from "@lockstep/nats"
import { changeOutbox } from "@lockstep/operator"
import { DEFAULT_MESSAGING_LIMITS, type ReplicationMode } from "@lockstep/replication"
import { type ActorContext, ActorError, Command, Query, Replicated } from "lockstep"
import { describe, expect, it, onTestFinished } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { errorOf } from "./bank.ts"
import { FOUR_MODES } from "./modes.ts"

function shopIn(mode: ReplicationMode) {
  @Replicated({ name: "Shop", version: 1, mode, messaging: true })
  class Shop {
    orders = 0

    /** The message becomes a dead letter, which stays in the backlog. */
    @Command()
    order(context: ActorContext): number {
      context.send(Shop, "warehouse").ship()
      return ++this.orders
    }

    @Command()
    ship(): void {
      throw new ActorError("OutOfStock")
    }

    @Query()
    count(): number {
      return this.orders
    }
  }
  return Shop
}

// The modes that merge state have neither messages nor idempotency keys.
const WITH_MESSAGING = FOUR_MODES.filter(
  ([, { messaging }]) => messaging !== undefined && "quorum" in messaging,
)

describe.each(WITH_MESSAGING)("a full backlog with %s", (_name, mode) => {
  it("refuses new commands, and answers the repetition of one that it has executed", async () => {
    const Shop = shopIn(mode)
    await using group = await HostGroup.start([Shop])
    await using client = await group.connect()
    const connection = await openConnection({ servers: group.server.url, name: "operator" })
    onTestFinished(() => connection.close())
    const order = (idempotencyKey: string) => client.actor(Shop, "a", { idempotencyKey }).order()
    expect(await order("first")).toBe(1)
    const limits = { ...DEFAULT_MESSAGING_LIMITS, classBacklogBytes: 10 }
    await changeOutbox(connection, { group: "main", change: { _tag: "Limits", limits } })
    expect(await errorOf(order("second"))).toMatchObject({ _tag: "Overloaded", tookEffect: "no" })
    expect([await order("first"), await client.actor(Shop, "a").count()]).toEqual([1, 1])
  })
})
