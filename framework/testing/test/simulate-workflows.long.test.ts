import { Command, Replicated, type Steps, Workflow, type WorkflowContext } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { primaryBackup, stateMachine } from "@lockstep/replication"
import { simulate, type SimulateOptions } from "@lockstep/testing"
import { describe, expect, it } from "vitest"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
const outside = { calls: 0, counter: 0 }

@Replicated({ name: "test/Seats", version: 1, mode, messaging: true })
class Seats {
  taken = 0

  @Command()
  take(): number {
    return ++this.taken
  }

  @Command()
  release(): void {
    throw new ActorError("Stuck")
  }
}

@Replicated({ name: "test/Trial", version: 1, mode, messaging: true })
class Trial {
  receipts: Array<string> = [];

  @Workflow()
  *begin(context: WorkflowContext): Steps<void> {
    yield* context.actor(Seats, "all", { idempotencyKey: context.key }).take()
    yield* context.sleep("30 days")
    const receipt = yield* context.run("bill", () => `real ${++outside.calls}`)
    yield* context.actor(Trial, context.key).note(receipt)
    yield* context.until(() => this.receipts.length > 0)
  }

  @Workflow()
  *err(mistake: string, context: WorkflowContext): Steps<void> {
    if (mistake === "undo") context.undo(context.actor(Seats, "all").release())
    yield* context.actor(Trial, context.key).note(mistake === "replay" ? String(outside.counter++) : "")
    yield* context.sleep("30 days")
    if (mistake === "argument") yield* context.actor(Trial, context.key).note("x".repeat(70_000))
    if (mistake === "own") throw new ActorError("InvalidArgument", "mine")
    throw mistake === "bug" ? new RangeError("oops") : new ActorError("Expired")
  }

  @Command()
  note(receipt: string): void {
    this.receipts = [receipt]
  }
}

const trial: SimulateOptions<Trial> = { commands: [(one) => one.begin()], classes: [Seats], seeds: 1 }

describe("simulate() with workflows", { timeout: 120_000 }, () => {
  it("finishes month-long runs with replaced effects, and repeats attempts that fail", () => {
    const receipts = new Set<string>()
    const { checked } = simulate(Trial, {
      ...trial,
      seeds: 3,
      effects: {
        bill: ({ attempt }) => {
          if (attempt === 1) throw new Error("busy")
          return "paid"
        },
      },
      invariants: { observed: (one) => one.receipts.every((receipt) => receipts.add(receipt)) },
    })
    expect([[...receipts], outside.calls]).toEqual([["paid"], 0])
    expect(checked["runs"]).toBeGreaterThan(50)
  })

  it("refuses an effect without a synchronous replacement", () => {
    expect(() => simulate(Trial, trial)).toThrow(/runs the effect "bill", but a simulation has no I\/O/)
    expect(() => simulate(Trial, { ...trial, effects: { bill: () => Promise.resolve("") } })).toThrow(
      /returned a promise/,
    )
    expect(outside.calls).toBe(0)
  })

  it.each([
    ["undo", /no compensation fails.*release.*Stuck/],
    ["replay", /every run can be replayed.*step 1.*other arguments/],
    ["bug", /no workflow has a bug.*err threw RangeError: oops/],
    ["argument", /no workflow has a bug.*err threw .*InvalidArgument/],
  ])("reports the mistake %s", (mistake, message) => {
    expect(() => simulate(Trial, { ...trial, commands: [(one) => one.err(mistake)] })).toThrow(message)
  })

  it("takes a run's own InvalidArgument for no mistake", () => {
    const { checked } = simulate(Trial, { ...trial, commands: [(one) => one.err("own")] })
    expect(checked["runs"]).toBeGreaterThan(0)
  })

  it("names a class that is missing from the options", () => {
    expect(() => simulate(Trial, { ...trial, classes: [] })).toThrow(
      /calls test\/Seats\("all"\).take. List that class/,
    )
  })

  it("refuses workflows beside a class whose mode has none", () => {
    @Replicated({
      name: "test/Desk",
      version: 1,
      mode: primaryBackup({ replication: "synchronous" }),
      messaging: true,
    })
    class Desk {
      @Command()
      open(): void {}
    }
    expect(() => simulate(Desk, { commands: [(desk) => desk.open()], classes: [Trial] })).toThrow(
      /has no workflows/,
    )
  })
})
