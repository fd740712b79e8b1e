import type { WorkflowContext } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { FlowWorld, tokenOf } from "./flow-world.ts"
import { type Body, farNote, near } from "./flow.ts"

describe("a replay", () => {
  it("follows the order in which parallel steps ended, and not that in which they began", () => {
    const world = new FlowWorld({
      *main(context) {
        const order: Array<string> = []
        function* branch(name: string) {
          order.push(yield* context.run(name, () => name))
          yield* near(context).note(order.join(""))
        }
        yield* context.all(["a", "b", "c"].map(branch))
        yield* context.sleep(500)
        return order
      },
    })
    const id = world.start()
    for (const name of ["c", "a", "b"]) world.attempt(name).end()
    world.restart()
    world.advance(500)
    expect([world.result(id), world.notes()]).toEqual([
      ["c", "a", "b"],
      ["c", "ca", "cab"],
    ])
  })

  it("draws the same random numbers, and sees the same times", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.sleep(context.random() * 500)
        const drawn = `${context.random()} ${context.uuid()} ${context.now}`
        yield* near(context).note(drawn)
        yield* context.sleep(1000)
        return drawn
      },
    })
    const ids = [world.start(), world.start("main", "b")]
    world.advance(500)
    world.restart()
    world.advance(1000)
    expect(ids.map((id) => [world.result(id)])).toEqual([world.notes("a"), world.notes("b")])
    expect(world.notes("a")).not.toEqual(world.notes("b"))
  })

  it("does not run the finally block of the generator that has left memory", () => {
    let count = 0
    const world = new FlowWorld({
      *main(context) {
        try {
          for (let i = 0; i < 2; i++) yield* context.sleep(500)
        } finally {
          count++
        }
      },
    })
    world.start()
    world.advance(500)
    world.restart()
    expect(count).toBe(0)
    world.advance(500)
    expect(count).toBe(world.near.names.length)
  })

  it("gives the error of a step the same stack as the first execution did", () => {
    const world = new FlowWorld({
      *main(context) {
        for (const step of [() => near(context).fail("Declined"), () => context.sleep(NaN)])
          try {
            yield* step()
          } catch (error) {
            yield* near(context).note(String((error as Error).stack))
          }
        yield* context.sleep(500)
      },
    })
    const id = world.start()
    world.restart()
    world.advance(500)
    expect(world.status(id).state).toBe("completed")
    expect(world.notes()).toEqual([
      "ActorError: Declined",
      expect.stringMatching(/^ActorError: InvalidArgument.*$/),
    ])
  })
})

describe("new code", () => {
  const original: Body = function* (context) {
    yield* near(context).note("first")
    return yield* context.all([context.run("mail", () => "sent"), farNote(context, "far")])
  }
  const changed: Body = function* (context) {
    yield* near(context).set("first")
  }

  it.each<[string, Body, string]>([
    [
      "calls another method",
      changed,
      'step 1: the history has the call Flow("a").note, but the code begins the call Flow("a").set',
    ],
    [
      "passes other arguments",
      function* (context) {
        yield* near(context).note("other")
      },
      'step 1: the history has the call Flow("a").note, but the code passes other arguments',
    ],
    [
      "makes a call where the history has an effect",
      function* (context) {
        yield* near(context).note("first")
        yield* near(context).note("mail")
      },
      'step 2: the history has the effect mail, but the code begins the call Flow("a").note',
    ],
    [
      "ends before the history does",
      function* (context) {
        yield* near(context).note("first")
      },
      "step 2: the history has the effect mail, but the code begins nothing there",
    ],
    [
      "begins one step more",
      function* (context) {
        yield* context.all([near(context).note("first"), context.sleep(1)])
      },
      "step 2: the history waits, but the code begins the sleep",
    ],
  ])("that %s suspends the run, whose status names the step", (_, main, mismatch) => {
    const world = new FlowWorld({ main: original })
    const id = world.start()
    world.restart({ main })
    world.advance(3000)
    expect(world.status(id)).toMatchObject({ state: "suspended", mismatch })
    expect(world.notes()).toEqual(["first"])
  })

  it("suspends only the run that differs, which collects its results until a matching build resumes it", () => {
    const other: Body = function* (context, self) {
      return yield* context.until(() => self.value)
    }
    const world = new FlowWorld({ main: original, other })
    world.isLost = () => true
    const [id, otherId] = [world.start(), world.start("other")]
    const runner = `replica.${world.attempt("mail").replica}`
    world.restart({ main: changed, other })
    world.isLost = () => false
    world.report(runner, id, { step: 2 })
    world.call("set", "a", "unharmed")
    world.advance(5000)
    expect(world.result(otherId)).toBe("unharmed")
    expect(world.status(id)).toMatchObject({ state: "suspended", waitsFor: [] })
    world.restart({ main: original, other })
    world.advance(60_000, 30_000)
    expect(world.row(id).state).toBe("completed")
    expect(world.result(id)).toEqual(["reported", undefined])
    expect([world.notes(), world.far.texts("x"), world.attempts.length]).toEqual([["first"], ["far"], 1])
  })

  it("keeps the cancellation of a suspended run for the matching build, and lets an operator end it", () => {
    const main: Body = function* (context) {
      context.undo(near(context).note("undone"))
      yield* context.sleep("1 day")
    }
    const world = new FlowWorld({ main })
    const [id, endedId] = [world.start(), world.start("main", "b")]
    world.restart({ main: changed })
    expect([world.cancel(id).state, world.cancel(endedId).state]).toEqual(["suspended", "suspended"])
    world.near.change({ _tag: "Terminate", token: tokenOf(endedId) })
    world.restart({ main })
    expect(world.status(id).state).toBe("compensating")
    expect([world.status(id).state, world.notes()]).toEqual(["cancelled", ["undone"]])
    expect([world.status(endedId).state, world.notes("b")]).toEqual(["terminated", []])
  })

  it("keeps the steps of older runs by branching on the version, and may change a duration", () => {
    function* main(context: WorkflowContext, sleepMs: number) {
      if (context.version >= 2) yield* near(context).note("new")
      yield* context.sleep(sleepMs)
      return context.version
    }
    const world = new FlowWorld({ main: (context) => main(context, 500) })
    const old = world.start()
    world.restart({ main: (context) => main(context, 1000) }, { version: 2 })
    const young = world.start("main", "b")
    world.advance(500)
    expect([world.result(old), world.notes("a"), world.status(young).state]).toEqual([1, [], "running"])
    world.advance(500)
    expect([world.result(young), world.notes("b")]).toEqual([2, ["new"]])
  })
})
