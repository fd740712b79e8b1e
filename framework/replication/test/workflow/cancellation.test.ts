import type { Step, WorkflowContext } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { Far } from "../messaging/agent.ts"
import { FlowWorld, outage, tokenOf } from "./flow-world.ts"
import { codeOf, farNote, Flow, near } from "./flow.ts"

/** Books in the other group, and registers the compensation. */
function* book(context: WorkflowContext, name: string) {
  yield* farNote(context, name)
  context.undo(farNote(context, `undo ${name}`))
}

describe("a cancellation", () => {
  it("runs the compensations in reverse and to their end, through a restart and a second cancellation", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* book(context, "seat")
        context.undo(context.sleep(1000))
        yield* book(context, "room")
        yield* context.sleep("1 day")
      },
    })
    const id = world.start()
    expect(world.cancel(id).state).toBe("compensating")
    world.restart()
    expect(world.cancel(id).waitsFor).toMatchObject([{ kind: "sleep", isUndo: true }])
    world.advance(1000)
    expect(world.status(id)).toMatchObject({ state: "cancelled", error: { code: "Cancelled" } })
    expect(world.far.texts("x")).toEqual(["seat", "room", "undo room", "undo seat"])
  })

  it("awaits the calls on their way, undoes only those that succeed, and begins no further step", () => {
    const world = new FlowWorld({
      *main(context) {
        function* refused() {
          yield* context.actor(Far, "x").run([{ fail: "Full" }])
          context.undo(farNote(context, "undo refused"))
        }
        yield* context.all([book(context, "seat"), refused()])
        yield* farNote(context, "never")
      },
    })
    world.isLost = () => true
    const id = world.start()
    expect(world.cancel(id).waitsFor).toHaveLength(2)
    world.isLost = () => false
    world.advance(5000)
    expect([world.status(id).state, world.far.texts("x")]).toEqual(["cancelled", ["seat", "undo seat"]])
  })

  it("does nothing to a run that has completed", () => {
    const world = new FlowWorld({ main: (context) => book(context, "seat") })
    expect(world.cancel(world.start()).state).toBe("completed")
    expect(world.far.texts("x")).toEqual(["seat"])
  })

  it("does not interrupt a finally block, even if it is repeated", () => {
    const world = new FlowWorld({
      *main(context) {
        function* tidy() {
          try {
            yield* context.sleep("1 day")
          } finally {
            yield* context.sleep(1000)
            yield* near(context).note("tidied")
          }
        }
        yield* context.all([tidy(), context.sleep("1 day")])
      },
    })
    const id = world.start()
    world.cancel(id)
    world.cancel(id)
    world.advance(1000)
    expect([world.status(id).state, world.notes()]).toEqual(["cancelled", ["tidied"]])
  })

  it("reaches children and grandchildren, which compensate before their parents", () => {
    const world = new FlowWorld({
      *main(context, _, depth) {
        yield* book(context, String(depth))
        yield* depth === 2 ? context.sleep("1 day") : near(context, "b").go("main", Number(depth) + 1)
      },
    })
    const id = world.start("main", "a", 0)
    world.restart()
    world.cancel(id)
    expect(world.far.texts("x")).toEqual(["0", "1", "2", "undo 2", "undo 1", "undo 0"])
    expect([...world.near.outbox.runs.unordered()].map(({ state }) => state)).toEqual(
      Array(3).fill("cancelled"),
    )
  })

  it("spares a child for which another run still waits", () => {
    const world = new FlowWorld({
      *main(context) {
        return yield* context.actor(Flow, "b", { idempotencyKey: "k" }).go("child", null)
      },
      *child(context) {
        yield* context.sleep(1000)
        return "shared"
      },
    })
    const [first, second] = [world.start(), world.start()]
    world.cancel(first)
    expect(world.status(first).state).toBe("cancelled")
    world.advance(1000)
    expect(world.result(second)).toBe("shared")
  })
})

describe("a finally block", () => {
  /** The second step of its block depends on the result of the step that the cancellation meets. */
  function* locked(context: WorkflowContext) {
    let ticket
    try {
      ticket = yield* context.run("work", () => `${context.key}} finally {`)
    } finally {
      yield* context.run("release", () => undefined)
      if (ticket !== undefined) yield* book(context, "closed")
    }
    yield* farNote(context, "never")
  }

  it.each(["work", "release"])("runs whole if a cancellation meets the step %s, which succeeds", (met) => {
    const world = new FlowWorld({ main: locked })
    const id = world.start()
    for (const name of ["work", "release"]) {
      if (name === met) world.cancel(id)
      expect(world.attempt(name).isAborted).toBe(name === "work" && met === "work")
      world.attempt(name).end()
    }
    expect([world.status(id).state, world.far.texts("x")]).toEqual(["cancelled", ["closed", "undo closed"]])
  })

  it("runs whole if another part of an all fails", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.all([locked(context), context.until(() => false, 500)])
      },
    })
    const id = world.start()
    world.advance(500)
    for (const name of ["work", "release"]) world.attempt(name).end()
    expect([world.status(id).error?.code, world.far.texts("x")]).toEqual([
      "TimedOut",
      ["closed", "undo closed"],
    ])
  })

  it("is skipped as before in a run that began under rules 3", () => {
    const world = new FlowWorld({ main: locked })
    world.useRules(3)
    const id = world.start()
    world.attempt("work").end(() => world.cancel(id).state)
    world.useRules(4)
    expect([world.status(id).state, world.attempts.length]).toEqual(["cancelled", 1])
  })
})

describe("a second cancellation", () => {
  function* stubborn(context: WorkflowContext) {
    yield* near(context).note(String(yield* codeOf(context.sleep("1 day"))))
    yield* context.sleep("1 day")
  }
  const bodies = {
    stubborn,
    *part(context: WorkflowContext) {
      yield* context.all([stubborn(context), context.sleep("1 day")])
    },
    *child(context: WorkflowContext) {
      yield* near(context).go("stubborn", null)
    },
  }

  it.each(Object.keys(bodies))("reaches the code that has caught the first: %s", (name) => {
    const world = new FlowWorld(bodies)
    const id = world.start(name)
    world.cancel(id)
    expect([world.status(id).state, world.notes()]).toEqual(["running", ["Cancelled"]])
    world.cancel(id)
    expect(world.status(id).state).toBe("cancelled")
  })

  it("is ignored by a run that began under rules 3", () => {
    const world = new FlowWorld(bodies)
    world.useRules(3)
    const id = world.start("stubborn")
    world.useRules(4)
    world.cancel(id)
    expect(world.cancel(id).state).toBe("running")
  })
})

describe("a race whose loser ends late", () => {
  type Part = (context: WorkflowContext) => Step<unknown>
  const charge: Part = (context) => context.actor(Far, "x").run([{ note: "charged" }])
  const sleep: Part = (context) => context.sleep(500)
  function* paid(context: WorkflowContext) {
    yield* charge(context)
    return "paid"
  }
  function* tooLate(context: WorkflowContext) {
    yield* context.sleep(500)
    throw new ActorError("TooLate")
  }

  function* buggy(context: WorkflowContext) {
    yield* charge(context)
    throw Object.assign(new TypeError("a bug"), { code: "Bug" })
  }

  it("delivers its success despite the run's cancellation, so that it is undone", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.race([context.run("pay", () => "paid"), context.sleep("1 day")])
        context.undo(near(context).note("refunded"))
        yield* context.sleep("1 day")
      },
    })
    const id = world.start()
    world.cancel(id)
    world.attempt("pay").end()
    expect([world.status(id).state, world.notes()]).toEqual(["cancelled", ["refunded"]])
  })

  it.each<[string, Part, Part, unknown, number?]>([
    [
      "a success beats two nested deadlines",
      (context) => context.race([paid(context), tooLate(context)]),
      (context) => context.sleep(100),
      "paid",
    ],
    ["a bug after a success beats a sleep", buggy, sleep, "Bug"],
    ["that bug is lost under rules 3", buggy, tooLate, "TooLate", 3],
    ["a success beats a sleep", paid, sleep, "paid"],
    ["a success beats a timeout", paid, (context) => context.until(() => false, 500), "paid"],
    ["a success beats a generator that only waits", paid, tooLate, "paid"],
    ["all of its successes beat a sleep", (context) => context.all([paid(context)]), sleep, ["paid"]],
    ["the first of two successes wins", paid, (context) => near(context).note("first"), "first"],
    [
      "a failure does not win",
      (context) => context.actor(Far, "x").run([{ fail: "Full" }]),
      tooLate,
      "TooLate",
    ],
    ["a caught cancellation does not win", (context) => codeOf(context.sleep("1 day")), tooLate, "TooLate"],
    ["the deadline wins under rules 3", paid, tooLate, "TooLate", 3],
  ])("%s", (_, slow, fast, result, rules = 4) => {
    const world = new FlowWorld({ main: (context) => codeOf(context.race([slow(context), fast(context)])) })
    world.useRules(rules)
    world.isLost = () => true
    const id = world.start()
    world.advance(1000)
    world.isLost = () => false
    world.advance(5000)
    expect(world.result(id)).toEqual(result)
  })
})

describe("a cancellation during an effect", () => {
  function paying() {
    const world = new FlowWorld({
      *main(context) {
        yield* context.run("pay", () => "paid", { backoff: 1000 })
        context.undo(near(context).note("refunded"))
        yield* context.sleep("1 day")
      },
    })
    return { world, id: world.start() }
  }

  it("ends the run between two attempts, and no further attempt begins", () => {
    const { world, id } = paying()
    world.attempt("pay").end(outage)
    expect(world.cancel(id).state).toBe("cancelled")
    world.advance(2000)
    expect(world.attempts).toHaveLength(1)
  })

  it.each([new RangeError("down"), new ActorError("Declined")])("wins over a later $name", (error) => {
    const { world, id } = paying()
    expect(world.cancel(id).state).toBe("running")
    expect(world.attempt("pay").isAborted).toBe(true)
    world.attempt("pay").end(() => {
      throw error
    })
    expect([world.status(id).state, world.notes(), world.attempts.length]).toEqual(["cancelled", [], 1])
  })

  it("awaits an attempt that ignores its signal for some seconds, and undoes its success", () => {
    const { world, id } = paying()
    world.cancel(id)
    world.advance(5000)
    world.attempt("pay").end()
    expect([world.status(id).state, world.notes()]).toEqual(["cancelled", ["refunded"]])
  })
})

describe("a failure", () => {
  it("of a nested generator reaches its caller, also through an all", () => {
    const world = new FlowWorld({
      *main(context) {
        function* inner(code: string) {
          yield* near(context).note(code)
          throw new ActorError(code)
        }
        const caught = [yield* codeOf(inner("A")), yield* codeOf(context.all([inner("B")]))]
        yield* inner(caught.join(""))
      },
    })
    expect(world.status(world.start())).toMatchObject({ state: "failed", error: { code: "AB" } })
  })

  it("of a compensation becomes a dead letter, and the others go on", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* book(context, "seat")
        context.undo(context.actor(Far, "x").run([{ note: "tried" }, { fail: "Closed" }]))
        context.undo(context.run("refund", outage, { attempts: 1 }))
        throw new ActorError("Broke")
      },
    })
    const id = world.start()
    world.attempt("refund").end()
    expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "Broke" } })
    expect(world.far.texts("x")).toEqual(["seat", "tried", "undo seat"])
    const letters = [...world.near.outbox.deadLetters()]
    expect(letters.map(({ code, delivery }) => [code, delivery.message.member])).toEqual([
      ["RangeError", 'go: undo of context.run("refund")'],
      ["Closed", "run"],
    ])
    world.near.change({ _tag: "Retry", letters: [letters[1]?.delivery.number ?? 0] })
    world.run()
    expect(world.far.texts("x")).toEqual(["seat", "tried", "undo seat", "tried"])
  })

  it("of a compensation whose group is not linked can be retried once it is", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* book(context, "seat")
        yield* context.sleep("1 hour")
      },
    })
    const id = world.start()
    const { links } = world.near.outbox.settings
    const retry = (): ReadonlyArray<string> => {
      const letters = [...world.near.outbox.deadLetters()].map(({ delivery }) => delivery.number)
      world.near.change({ _tag: "Retry", letters })
      world.run()
      return [...world.near.outbox.deadLetters()].map(({ code }) => code)
    }
    world.near.change({ _tag: "Link", links: [] })
    world.cancel(id)
    expect(retry()).toEqual(["Unlinked"])
    world.near.change({ _tag: "Link", links })
    expect([retry(), world.far.texts("x")]).toEqual([[], ["seat", "undo seat"]])
  })
})

describe("an operator's termination", () => {
  it("ends a run without its compensations, aborts its effect, and tells its parent", () => {
    const world = new FlowWorld({
      *main(context) {
        return yield* codeOf(near(context, "b").go("child", null))
      },
      *child(context) {
        yield* book(context, "seat")
        yield* context.run("hang", () => "late")
      },
    })
    const id = world.start()
    const { token = "" } = [...world.near.outbox.runs.unordered()].find(({ key }) => key === "b") ?? {}
    world.near.change({ _tag: "Terminate", token })
    expect([world.result(id), world.attempt("hang").isAborted]).toEqual(["Terminated", true])
    world.attempt("hang").end()
    expect([world.near.outbox.runs.get(token)?.state, world.far.texts("x")]).toEqual(["terminated", ["seat"]])
  })

  it("does nothing to a run that has ended, or is unknown", () => {
    const world = new FlowWorld({ main: (context) => book(context, "seat") })
    const id = world.start()
    for (const token of [tokenOf(id), "unknown"]) world.near.change({ _tag: "Terminate", token })
    expect([world.status(id).state, world.near.outbox.runs.size]).toEqual(["completed", 1])
  })
})
