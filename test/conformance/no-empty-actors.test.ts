import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorContext,
  ActorError,
  Command,
  primaryBackup,
  Query,
  Replicated,
  stateMachine,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { describe, expect, it } from "vitest"
import { collect } from "../../framework/core/test/collect.ts"
import { HostGroup } from "../groups/hosts.ts"

const voting = stateMachine({ faults: 1, faultModel: "byzantine" })
const OPTIONS = { name: "Order", version: 1, messaging: true, onError: "rollback" } as const

function orderIn(mode: ReplicationMode) {
  let attempts = 0
  @Replicated({ ...OPTIONS, mode })
  class Order {
    cents = 0

    @Command()
    pay(cents: number): number {
      this.cents += cents
      if (cents > 0) return this.cents
      if (mode !== voting) attempts++
      throw new ActorError("SoldOut", cents)
    }

    /** Sends a message that fails, and sets a timer that fails. A later one succeeds. */
    @Command()
    forward(context: ActorContext): void {
      context.send(Order, "by message").pay(0)
      context.send(Order, "by timer", { after: 1 }).pay(0)
      context.send(Order, "last", { after: 100 }).pay(1)
    }

    @Query()
    total(): number {
      return this.cents
    }
  }
  return { Order, attempts: () => attempts }
}

describe.each([
  ["stateMachine", voting],
  ["primaryBackup", primaryBackup({ replication: "synchronous" })],
] as const)("a %s group", (_name, mode) => {
  it("creates no actor for a failed message, timer or keyed command, and still knows the key", async () => {
    const { Order, attempts } = orderIn(mode)
    await using group = await HostGroup.start([Order], { create: { partitions: 2 } })
    await using client = await group.connect()
    const keyed = client.actor(Order, "keyed", { idempotencyKey: "once" })
    await expect(keyed.pay(-1)).rejects.toMatchObject({ code: "SoldOut" })
    await expect(keyed.pay(-1)).rejects.toMatchObject({ code: "SoldOut" })
    await expect(keyed.pay(5)).rejects.toMatchObject({ _tag: "InvalidArgument" })
    expect(attempts()).toBe(mode === voting ? 0 : 1)
    await client.actor(Order, "last").forward()
    await expect.poll(() => client.actor(Order, "last").total()).toBe(1)
    expect(await collect(client.keys(Order))).toEqual(["last"])
    expect(await client.actor(Order, "keyed").pay(2)).toBe(2)
    await expect(keyed.pay(-1)).rejects.toMatchObject({ code: "SoldOut" })
    expect((await collect(client.keys(Order))).toSorted()).toEqual(["keyed", "last"])
  })
})

@Replicated({ ...OPTIONS, mode: voting })
class Checkout {
  isPaid = false

  @Command()
  pay(): void {
    this.isPaid = true
  }

  @Workflow()
  *refuse(context: WorkflowContext) {
    yield* context.sleep(1)
    throw new ActorError("SoldOut")
  }

  @Workflow()
  *awaitPayment(context: WorkflowContext) {
    return yield* context.until(() => this.isPaid)
  }
}

it("creates no actor for a run, until a command changes it", async () => {
  await using group = await HostGroup.start([Checkout])
  await using client = await group.connect()
  const keyed = client.actor(Checkout, "keyed", { idempotencyKey: "once" })
  const failed = [await client.actor(Checkout, "plain").refuse(), await keyed.refuse()]
  for (const run of failed) await expect(run.result()).rejects.toMatchObject({ code: "SoldOut" })
  expect((await keyed.refuse()).id).toBe(failed[1]?.id)
  const waiting = await client.actor(Checkout, "paid").awaitPayment()
  expect(await collect(client.keys(Checkout))).toEqual([])
  await client.actor(Checkout, "paid").pay()
  expect(await waiting.result()).toBe(true)
  expect(await collect(client.keys(Checkout))).toEqual(["paid"])
})
