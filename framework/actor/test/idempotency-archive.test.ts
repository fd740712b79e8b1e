import {
  type ActorContext,
  Command,
  defineActor,
  Query,
  Replicated,
  type ReplicatedOptions,
} from "@lockstep/actor"
import type { Outcome } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { type PagedStage, STAGES, StateMachineStage } from "./paged-stage.ts"
import { mode, returned } from "./stage.ts"

const HOUR_MS = 3_600_000

function merchantWith(options: Partial<ReplicatedOptions> = {}) {
  @Replicated({ name: "Merchant", version: 1, mode, ...options })
  class Merchant {
    payments = 0

    @Command()
    pay(size: number): string {
      return `receipt ${++this.payments};`.padEnd(size)
    }

    @Command()
    close(context: ActorContext): void {
      context.delete()
    }

    @Query()
    count(): number {
      return this.payments
    }
  }
  return Merchant
}

const Merchant = merchantWith()
/** Its replicas keep all pages in memory, so its budget is 4 MiB. */
const coded = { ...mode, storage: "shards" } as const

function pay(stage: PagedStage, from: number, count = 1, size = 0): ReadonlyArray<Outcome> {
  const calls = Array.from({ length: count }, (_, i) => ({
    member: "pay",
    args: [size],
    idempotencyKey: `order-${from + i}`,
  }))
  // A primary would postpone the end of a long batch.
  return Array.from({ length: Math.ceil(count / 50) }, (_, i) =>
    stage.batch(calls.slice(50 * i, 50 * i + 50)),
  ).flat()
}

const receipt = (number: number, size = 0): Outcome => returned(`receipt ${number};`.padEnd(size))

describe.each(STAGES.filter(([name]) => !name.includes("determinism")))(
  "the idempotency keys at %s",
  (_, create) => {
    it("need no pages up to 1,000", () => {
      const stage = create(Merchant)
      pay(stage, 1, 1000)
      expect(stage.pages()).toEqual([])
    })

    it("all answer their repetitions after a restart, and refuse another call", () => {
      const stage = create(Merchant)
      const first = pay(stage, 1, 3000)
      stage.restart()
      expect(pay(stage, 1, 3000)).toEqual(first)
      expect(pay(stage, 1, 1, 5)).toMatchObject([
        { reason: "InvalidArgument", detail: expect.stringMatching("another call") },
      ])
      expect(stage.value("count")).toBe(3000)
    })

    it("fit with the longest key and the largest result", () => {
      const stage = create(Merchant)
      const call = { member: "pay", args: [65_530], idempotencyKey: "\uffff".repeat(255) }
      expect(stage.batch([call])).toEqual([receipt(1, 65_530)])
      pay(stage, 2, 20, 60_000)
      expect(stage.batch([call])).toEqual([receipt(1, 65_530)])
    })

    it("are erased by the next keyed command after their day, all at once", () => {
      const stage = create(Merchant)
      pay(stage, 1, 3000)
      stage.pass(12 * HOUR_MS)
      pay(stage, 3001, 1500)
      stage.pass(12 * HOUR_MS)
      expect(pay(stage, 1)).toEqual([receipt(4501)])
      expect(["receipt 3000;", "order-3000", "receipt 3001;"].map((text) => stage.holds(text))).toEqual([
        false,
        false,
        true,
      ])
      expect(pay(stage, 3001)).toEqual([receipt(3001)])
      stage.pass(24 * HOUR_MS)
      pay(stage, 9999)
      expect(stage.pages()).toEqual([])
    })

    it("outlive their actor's deletion, and pass to its successor", () => {
      const stage = create(Merchant)
      pay(stage, 1, 1500)
      stage.value("close")
      stage.restart()
      expect([...pay(stage, 7), ...pay(stage, 2000), ...pay(stage, 8)]).toEqual([
        receipt(7),
        receipt(1),
        receipt(8),
      ])
    })

    it("are never evicted within their day by default", () => {
      const stage = create(merchantWith({ mode: coded }))
      const outcomes = pay(stage, 1, 100, 60_000)
      expect(outcomes.at(-1)).toMatchObject({ reason: "Backlogged" })
      expect(pay(stage, 1, 1, 60_000)).toEqual([receipt(1, 60_000)])
    })

    it("are never evicted within a class's period, which refuses new ones instead", () => {
      const stage = create(merchantWith({ mode: coded, idempotencyPeriod: "7 days" }))
      const outcomes = pay(stage, 1, 100, 60_000)
      expect(outcomes.at(-1)).toMatchObject({
        _tag: "Refused",
        detail: expect.stringMatching("idempotencyPeriod"),
      })
      const accepted = outcomes.filter(({ _tag }) => _tag === "Returned").length
      stage.pass(6 * 24 * HOUR_MS)
      expect(pay(stage, 1, 100, 60_000)).toEqual(outcomes)
      expect(stage.call("pay", 0)).toEqual(receipt(accepted + 1))
      stage.pass(25 * HOUR_MS)
      expect(pay(stage, 100, 1, 60_000)).toEqual([receipt(accepted + 2, 60_000)])
    })
  },
)

describe("the pages of idempotency keys", () => {
  it("go with a state machine's tombstone", () => {
    const stage = new StateMachineStage(Merchant)
    pay(stage, 1, 1500)
    stage.value("close")
    stage.restart()
    stage.pass(25 * HOUR_MS)
    stage.store()
    expect([...stage.disk.keys()]).toEqual([])
  })

  it("do not begin under the rules of Lockstep 0.2.0", () => {
    const stage = new StateMachineStage(Merchant)
    stage.stage.semantics = 4
    pay(stage, 1, 1001)
    expect([stage.pages(), pay(stage, 2), pay(stage, 1)]).toEqual([[], [receipt(2)], [receipt(1002)]])
  })

  it("are evicted beyond their budget under execution rules 5, and then take no more room", () => {
    const stage = new StateMachineStage(merchantWith({ mode: coded }))
    stage.stage.semantics = 5
    pay(stage, 1, 6000, 900)
    const pages = stage.pages().length
    pay(stage, 6001, 12_000, 900)
    expect(stage.pages().length).toBeLessThan(1.05 * pages)
    expect([...pay(stage, 14_000, 1, 900), ...pay(stage, 12_000, 1, 900)]).toEqual([
      receipt(14_000, 900),
      receipt(18_001, 900),
    ])
  })
})

it("refuses a period that is no duration", () => {
  for (const idempotencyPeriod of ["soon", 0, 500, Infinity] as Array<never>)
    expect(() => defineActor(merchantWith({ idempotencyPeriod }))).toThrow(
      /idempotencyPeriod must be a duration/,
    )
})
