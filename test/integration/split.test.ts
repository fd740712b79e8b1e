import { setTimeout as sleep } from "node:timers/promises"
import {
  type ActorContext,
  Command,
  connect,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { splitGroup } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const KEYS = Array.from({ length: 16 }, (_, i) => `k${i}`)

@Replicated({ name: "Bank", version: 1, group: "banks", messaging: true, mode })
class Bank {
  fees: Array<number> = []

  @Command()
  collect(serial: number): void {
    this.fees.push(serial)
  }

  @Query()
  read(): Array<number> {
    return this.fees
  }
}

@Replicated({ name: "Shop", version: 1, messaging: true, onError: "rollback", mode })
class Shop {
  sent = 0
  received: Array<number> = []
  rings = 0

  @Command()
  pay(to: string, context: ActorContext): number {
    context.send(Shop, to).credit(++this.sent)
    context.send(Bank, context.key).collect(this.sent)
    return this.sent
  }

  @Command()
  credit(serial: number): void {
    this.received.push(serial)
  }

  @Command()
  setAlarm(context: ActorContext): number {
    context.send(Shop, context.key, { after: 3_600_000 }).ring()
    return context.seq
  }

  @Command()
  ring(): number {
    return ++this.rings
  }

  @Query()
  read(): { received: Array<number>; rings: number } {
    return { received: this.received, rings: this.rings }
  }

  @Workflow()
  *wait(context: WorkflowContext): Steps<string> {
    yield* context.sleep("2 hours")
    return context.key
  }
}

it("two linked groups split under load, and keep their calls, messages, timers and runs", async () => {
  await using group = await develop([Shop, Bank], { storage: "disk" })
  const { servers } = group
  await using client = await connect({ servers })
  const shops = KEYS.map((key) => client.actor(Shop, key))
  const setAlarms = () =>
    Promise.all(KEYS.map((key) => client.actor(Shop, key, { idempotencyKey: "once" }).setAlarm()))
  const positions = await setAlarms()
  const runs = await Promise.all(shops.map((shop) => shop.wait()))
  await group.advance("1 minute")
  const load = { rounds: 0, isOver: false }
  const loading = (async () => {
    for (; !load.isOver; await sleep(50)) {
      const serials = await Promise.all(shops.map((shop, i) => shop.pay(KEYS.at(i - 1)!)))
      expect(new Set(serials)).toEqual(new Set([++load.rounds]))
    }
  })()

  expect(await splitGroup({ servers, partitions: 2 })).toMatchObject({ partitions: 2 })
  await splitGroup({ servers, group: "banks", partitions: 2 })
  await splitGroup({ servers, partitions: 4 })
  load.isOver = true
  await loading
  await group.advance("3 hours")

  const serials = Array.from({ length: load.rounds }, (_, i) => i + 1)
  await using late = await connect({ servers })
  for (const key of KEYS) {
    expect(await late.actor(Shop, key).read()).toEqual({ received: serials, rings: 1 })
    expect(await late.actor(Bank, key).read()).toEqual(serials)
  }
  expect(await setAlarms()).toEqual(positions)
  expect(await Promise.all(runs.map((run) => run.result()))).toEqual(KEYS)
  for (const { groups } of group.hosts)
    for (const { status } of groups) {
      expect(status.length).toBeGreaterThan(1)
      expect(status.reduce((sum, { actors }) => sum + actors, 0)).toBe(KEYS.length)
    }
})

it("a split that is impossible is refused with its reason", async () => {
  await using group = await develop([Shop], { partitions: 2 })
  const { servers } = group
  await expect(splitGroup({ servers, partitions: 3 })).rejects.toThrow(
    /it has 2 partitions.* such as 4 or 6 or 8/,
  )
  await expect(splitGroup({ servers, partitions: 4 })).rejects.toThrow(
    /r0 has no data directory.*storage: "disk"/,
  )
  expect(await splitGroup({ servers, partitions: 2 })).toMatchObject({ partitions: 2 })
})
