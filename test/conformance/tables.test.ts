import type { ReplicationMode } from "@lockstep/replication"
import {
  type ActorContext,
  Command,
  crdt,
  lastWriteWins,
  leaderless,
  multiMaster,
  Query,
  Replicated,
  stateMachine,
  type Steps,
  Table,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import { createInMemoryClient } from "lockstep/testing"
import { defineActor } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { HostGroup } from "../groups/hosts.ts"
import { LONG, WITH_MESSAGING } from "./shop.ts"

function ledgerIn(mode: ReplicationMode) {
  @Replicated({ name: "Ledger", version: 1, mode, messaging: true })
  class Ledger {
    lines = new Table<number, string>()
    cents = 0

    @Command()
    append(count: number): number {
      for (let i = 0; i < count; i++) this.lines.set(this.lines.size, `line ${this.lines.size}`.padEnd(200))
      return this.lines.size
    }

    @Command()
    appendLater(count: number, context: ActorContext): void {
      context.send(Ledger, context.key).append(count)
    }

    @Command()
    correct(number: number, text: string): void {
      this.lines.set(number, text)
    }

    @Command()
    receive(cents: number, receiptLength: number): string {
      return String((this.cents += cents)).padEnd(receiptLength)
    }

    @Query()
    page(before: number): Array<string> {
      return Array.from(this.lines.range({ lt: before, reverse: true, limit: 2 }), ([, line]) => line.trim())
    }
  }
  return Ledger
}

describe.each(WITH_MESSAGING)("a table with %s", (_name, mode) => {
  const Ledger = ledgerIn(mode)

  it("takes handlers' writes, serves relaxed reads, and survives a restart and a lost disk", async () => {
    const options = { create: { checkpointEveryBatches: 2 }, hosting: { actorBytesMax: 1 } }
    await using group = await HostGroup.start([Ledger], options)
    await using client = await group.connect()
    const ledger = client.actor(Ledger, "a")
    await ledger.append(500)
    await ledger.appendLater(500)
    await expect.poll(() => ledger.page(Infinity), LONG).toEqual(["line 999", "line 998"])
    await ledger.correct(9, "corrected")
    const relaxed = mode.traits.reads.includes("eventual") ? ("eventual" as const) : { maxStalenessMs: 5000 }
    expect(await client.actor(Ledger, "a", { reads: relaxed }).page(10)).toEqual(["corrected", "line 8"])
    await group.stopAll()
    await group.startAll()
    expect([await ledger.page(10), await ledger.append(1)]).toEqual([["corrected", "line 8"], 1001])
    await expect.poll(() => group.hosts.map(({ status }) => status[0]?.actors), LONG).toEqual([1, 1, 1])
    const keys: Array<string> = []
    for await (const key of client.keys(Ledger)) keys.push(key)
    expect(keys).toEqual(["a"])
  })

  it("executes a payment once, also after 3,000 others", async () => {
    await using group = await HostGroup.start([Ledger], { hosting: { determinism: "guarded" } })
    await using client = await group.connect()
    const pay = (idempotencyKey: string, cents: number) =>
      client.actor(Ledger, "shop", { idempotencyKey }).receive(cents, 0)
    await pay("first", 500)
    await Promise.all(Array.from({ length: 3000 }, (_, i) => pay(`order-${i}`, 0)))
    await pay("first", 500)
    expect(await pay("last", 0)).toBe("500")
  })

  it("works in the in-memory client", async () => {
    const ledger = createInMemoryClient([Ledger]).actor(Ledger, "a")
    await ledger.append(500)
    await ledger.correct(9, "corrected")
    expect(await ledger.page(10)).toEqual(["corrected", "line 8"])
  })
})

it("a primary without a disk refuses new idempotency keys once they fill its budget", async () => {
  const Ledger = ledgerIn(WITH_MESSAGING.find(([, { traits }]) => traits.executes === "primary")![1])
  await using group = await HostGroup.start([Ledger], { disks: false })
  await using client = await group.connect()
  const receive = (i: number) => client.actor(Ledger, "shop", { idempotencyKey: `${i}` }).receive(1, 60_000)
  const first = await receive(0)
  const fill = async () => {
    for (let i = 1; i < 100; i++) await receive(i)
  }
  await expect(fill()).rejects.toMatchObject({ name: "Overloaded", message: /idempotencyPeriod/ })
  expect(await receive(0)).toEqual(first)
})

it("a run's condition reads pages, and sees a change of one", async () => {
  @Replicated({
    name: "Seats",
    version: 1,
    mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
    messaging: true,
  })
  class Seats {
    holders = new Table<number, string>(Array.from({ length: 500 }, (_, seat) => [seat, "taken"]))

    @Command()
    release(seat: number): void {
      this.holders.delete(seat)
    }

    @Workflow()
    *wait(seat: number, context: WorkflowContext): Steps<string> {
      yield* context.actor(Seats, context.key === "a" ? "b" : "a").release(499)
      yield* context.until(() => !this.holders.has(seat) && this.holders.has(0))
      return `seat ${seat} is free`
    }
  }
  await using group = await HostGroup.start([Seats])
  await using client = await group.connect()
  const halls = ["a", "b"].map((key) => client.actor(Seats, key))
  const runs = await Promise.all(halls.flatMap((hall) => [hall.wait(7), hall.wait(300)]))
  for (const seat of [1, 300, 7]) await Promise.all(halls.map((hall) => hall.release(seat)))
  expect(await Promise.all(runs.map((run) => run.result()))).toEqual(
    [7, 300, 7, 300].map((seat) => `seat ${seat} is free`),
  )
})

it.each([
  multiMaster({ conflicts: crdt(), replicas: 3 }),
  multiMaster({ conflicts: lastWriteWins(), replicas: 3 }),
  leaderless({ n: 3, r: 2, w: 2, conflicts: crdt() }),
])("the mode $kind refuses a table, and names ORMap", (mode) => {
  @Replicated({ name: "Merging", version: 1, mode })
  class Merging {
    lines = new Table()

    @Query()
    count(): number {
      return this.lines.size
    }
  }
  expect(() => defineActor(Merging)).toThrow(/Merging\.lines: the field is a Table.*ORMap/)
})
