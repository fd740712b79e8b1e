import { type ActorContext, Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { primaryBackup, type ReplicationMode, stateMachine } from "@lockstep/replication"
import { simulate, type SimulateOptions } from "@lockstep/testing"
import { describe, expect, it } from "vitest"

function classesIn(mode: ReplicationMode) {
  @Replicated({ name: "test/Seats", version: 1, mode, messaging: true, group: "stock" })
  class Seats {
    taken = 0

    @Command()
    reserve(count: number, context: ActorContext): void {
      if (count > 5) throw new ActorError("TooMany", { count })
      this.taken += count
      context.send(Order, context.caller.split(":")[2] ?? "").confirm(context.uuid())
    }
  }

  @Replicated({ name: "test/Order", version: 1, mode, messaging: true, onError: "rollback" })
  class Order {
    receipt = ""
    reminders = 0

    @Command()
    place(count: number, context: ActorContext): void {
      context.send(Seats, "hall").reserve(count)
      context.send(Order, context.key, { every: "1 second", name: "remind" }).remind()
      if (count === 0) throw new ActorError("Empty")
    }

    @Command()
    confirm(receipt: string): void {
      this.receipt = receipt
    }

    @Command()
    remind(context: ActorContext): void {
      this.reminders += 1 + context.missed
    }

    @Command()
    close(context: ActorContext): string {
      context.delete()
      return this.receipt
    }

    @Query()
    state(): ReadonlyArray<unknown> {
      return [this.receipt, this.reminders]
    }
  }

  /** Tells the audit when a command finds a new actor. */
  @Replicated({ name: "test/Visit", version: 1, mode, messaging: true, expiresAfter: "90 days" })
  class Visit {
    count = 0
    starts = 0

    @Command()
    enter(context: ActorContext): number {
      if (this.count++ === 0) context.send(Visit, `${context.key}'s audit`).noteStart(context.key)
      return this.count
    }

    @Command()
    noteStart(key: string, context: ActorContext): void {
      this.starts++
      context.send(Visit, context.key, { every: "10 days", name: key }).stayAlive()
    }

    @Command()
    stayAlive(): void {}
  }

  @Replicated({ name: "test/Draft", version: 1, mode })
  class Draft {
    words = 0

    @Command()
    write(): number {
      return ++this.words
    }

    @Command()
    discard(context: ActorContext): number {
      context.delete()
      return this.words
    }
  }

  return { Seats, Order, Visit, Draft }
}

describe.each([
  ["a state machine", stateMachine({ faults: 1, faultModel: "byzantine" })],
  ["a primary with backups", primaryBackup({ replication: "synchronous" })],
])("simulate, with %s,", (_, mode) => {
  const { Seats, Order, Visit, Draft } = classesIn(mode)
  const commands: SimulateOptions<InstanceType<typeof Order>>["commands"] = [
    (order, random) => order.place(random.integer(0, 5)),
    (order) => order.state(),
    (order) => order.close(),
  ]
  const seeds = 3

  it("runs messages between classes, recurring timers, rollback and deletion", () => {
    expect(simulate(Order, { commands, classes: [Seats], seeds }).answered).toBeGreaterThan(100)
  })

  it("checks the invariants after a timer", () => {
    const invariants = { "never reminded": ({ reminders }: { reminders: number }) => reminders === 0 }
    expect(() => simulate(Order, { commands, classes: [Seats], invariants, seeds })).toThrow(/never reminded/)
  })

  it("checks the invariants of a receiving class", () => {
    expect(() =>
      simulate(Order, {
        commands,
        classes: [{ actorClass: Seats, invariants: { "not overbooked": ({ taken }) => taken <= 3 } }],
        seeds,
      }),
    ).toThrow(/Seats: not overbooked/)
  })

  it("lets idle actors expire", () => {
    const seen = new Set<number>()
    simulate(Visit, {
      commands: [(visit) => visit.enter()],
      invariants: { observed: ({ starts }) => seen.add(starts).size > 0 },
      spanMs: 1800 * 24 * 3_600_000,
      seeds,
    })
    expect(seen).toContain(2)
  })

  it("fails at a dead letter, and counts those that are allowed", () => {
    const options = {
      commands: commands.with(0, (order) => order.place(6)),
      classes: [Seats],
      seeds: 1,
    } as const
    expect(() => simulate(Order, options)).toThrow(
      /test\/Seats\("hall"\).reserve, sent by test\/Order\(".*"\), failed with TooMany \({"count":6}\).*allowedDeadLetters/,
    )
    const { excused } = simulate(Order, { ...options, allowedDeadLetters: ["TooMany"] })
    expect(excused["dead letter: TooMany"]).toBeGreaterThan(0)
  })

  it("says so if a receiver's class is not listed", () => {
    expect(() => simulate(Order, { commands, seeds })).toThrow(/place threw InvalidArgument.*`classes`/)
  })

  it("deletes the actors of a class without messaging, and keeps their idempotency keys", () => {
    const { answered } = simulate(Draft, {
      commands: [
        (draft) => draft.write(),
        (draft) => draft.discard(),
        (_draft, random, withKey) => withKey(`key ${random.integer(1, 9)}`).discard(),
      ],
      seeds,
    })
    expect(answered).toBeGreaterThan(100)
  })

  it("refuses receivers for a class that cannot send", () => {
    expect(() => simulate(Draft, { commands: [(draft) => draft.write()], classes: [Seats] })).toThrow(
      /messaging: true/,
    )
  })
})
