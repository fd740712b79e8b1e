import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import { simulate, type SimulateOptions } from "@lockstep/testing"
import { describe, expect, it } from "vitest"
import { fewAreSold, type Shop, shopOf, trade } from "./shop.ts"

const voted = stateMachine({ faults: 1, faultModel: "byzantine" })

describe("a shop with one primary", () => {
  const Shop = shopOf("test/Shop", primaryBackup({ replication: "synchronous" }))

  it("passes although it reads its context", () => {
    const commands: typeof trade = [...trade, (shop) => shop.left()]
    expect(simulate(Shop, { commands, seeds: 2 }).answered).toBeGreaterThan(50)
  })

  it("has its invariant checked after commands that read their context", () => {
    // This seed generates a small world, which shrinks quickly.
    const run = () => simulate(Shop, { commands: trade, firstSeed: 1050, seeds: 1, invariants: fewAreSold })
    expect(run).toThrow(/few are sold" does not hold/)
  })
})

describe("a user's class", () => {
  it("passes if a command generator chooses between two calls", () => {
    const either: SimulateOptions<Shop>["commands"] = [
      (shop, random) => (random.chance(0.5) ? shop.add(1) : shop.sell()),
    ]
    const totals = simulate(shopOf("test/Either", voted), { commands: either, seeds: 5 })
    expect(totals.answered).toBeGreaterThan(100)
  })

  it("is checked in bounded time if a history allows many orders", () => {
    @Replicated({ name: "test/Room", version: 1, mode: voted })
    class Room {
      messages: Array<{ readonly who: string; readonly text: string }> = []
      seen = new Map<string, number>()

      @Command()
      post(who: string, text: string): void {
        this.messages.push({ who, text })
      }

      @Command()
      unread(who: string): number {
        const count = this.messages.length - (this.seen.get(who) ?? 0)
        this.seen.set(who, this.messages.length)
        return count
      }

      @Query()
      last(): string {
        return this.messages.at(-1)?.text ?? ""
      }
    }
    const people = ["ada", "grace"]
    const totals = simulate(Room, {
      keys: ["one"],
      firstSeed: 7,
      seeds: 1,
      commands: [
        (room, random) => room.post(random.pick(people), `hi ${random.integer(1, 1000)}`),
        (room, random) => room.unread(random.pick(people)),
        (room) => room.last(),
      ],
    })
    expect(totals.outOfSteps).toBe(1)
  })

  it.each([
    ["voted", voted],
    ["synchronous", primaryBackup({ replication: "synchronous" })],
  ])("fails with the name of a command that returns an unsupported value (%s)", (name, mode) => {
    class Line {
      count = 1
    }
    @Replicated({ name: `test/Lines-${name}`, version: 1, mode })
    class Lines {
      count = 0

      @Command()
      add(): Line {
        this.count += 1
        return new Line()
      }
    }
    const run = () => simulate(Lines, { commands: [(lines) => lines.add()], seeds: 1 })
    expect(run).toThrow(/add: ResultUnsupported.*instance of Line/)
  })

  it("fails with the seed if an invariant throws", () => {
    const invariants = {
      few({ items }: Shop) {
        expect(items).toBeLessThan(4)
        return true
      },
    }
    const run = () =>
      simulate(shopOf("test/Few", voted), { commands: [(shop) => shop.add(1)], seeds: 1, invariants })
    expect(run).toThrow(/few" does not hold.*firstSeed: 0/s)
  })

  it("passes if a default parameter precedes the context and no type metadata is emitted", () => {
    class Timer {
      sum = 0

      add(by = 5, context?: ActorContext): number {
        this.sum += by + Math.min(context?.now ?? Number.NaN, 1)
        return this.sum
      }
    }
    const standard = { version: 1, vendor: "test", validate: (value: unknown) => ({ value }) } as const
    // Apply the decorator by hand, without design:paramtypes, as esbuild does.
    const decorate = Command({ args: [{ "~standard": standard }] }) as unknown as (
      prototype: Timer,
      name: string,
    ) => void // the decorator only records the name
    decorate(Timer.prototype, "add")
    Replicated({ name: "test/Timer", version: 1, mode: voted })(Timer)
    const totals = simulate(Timer, { commands: [(timer) => timer.add()], seeds: 3 })
    expect(totals.answered).toBeGreaterThan(50)
  })
})
