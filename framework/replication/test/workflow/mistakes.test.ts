import { defineActor, Replicated, type Steps, Workflow, type WorkflowContext } from "@lockstep/actor"
import { ActorError, type Mode } from "@lockstep/core"
import { primaryBackup } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { mode } from "../messaging/agent.ts"
import { FlowWorld } from "./flow-world.ts"
import { type Body, codeOf, flowOf, near } from "./flow.ts"

describe("a class is refused with the remedy", () => {
  function* generator(context: WorkflowContext): Steps<void> {
    yield* context.sleep(1)
  }

  it.each<[string, (context: WorkflowContext) => unknown, { mode?: Mode; messaging?: boolean }, RegExp]>([
    ["is async", async (context) => context.id, {}, /cannot be `async`.*`yield\*` in place of `await`/s],
    [
      "is an async generator",
      async function* (context) {
        yield context.id
      },
      {},
      /cannot be `async`.*Write `\*`/s,
    ],
    ["is a plain method", (context) => context.id, {}, /must be a generator.*Write `\*`/s],
    [
      "is in a mode without a log",
      generator,
      { mode: primaryBackup({ replication: "synchronous" }) },
      /Move the workflow to a stateMachine/,
    ],
    ["has no messaging", generator, { messaging: false }, /Add `messaging: true`/],
    [
      "has no context",
      function* () {
        yield 1
      },
      {},
      /Add `context: WorkflowContext`/,
    ],
  ])("if its workflow %s", (_, value, options, remedy) => {
    class Mistaken {
      count = 0
    }
    const descriptor = { value, writable: true, configurable: true }
    Object.defineProperty(Mistaken.prototype, "go", descriptor)
    Reflect.apply(Workflow(), undefined, [Mistaken.prototype, "go", descriptor])
    Replicated({ name: "Mistaken", version: 1, mode, messaging: true, ...options })(Mistaken)
    expect(() => defineActor(Mistaken)).toThrow(remedy)
  })
})

describe("a run fails with the remedy, and compensates", () => {
  it.each<[string, Body, string, RegExp]>([
    [
      "forgets a yield*",
      function* (context) {
        near(context).note("forgotten")
        yield* context.sleep(1)
      },
      "InvalidWorkflow",
      /Flow\("a"\).note\(\) never began. Write `yield\*`/,
    ],
    [
      "forgets the yield* of its last step",
      function* (context) {
        yield* context.all([])
        return context.sleep(1)
      },
      "InvalidWorkflow",
      /context.sleep\(\) never began/,
    ],
    [
      "yields without the star",
      function* (context) {
        yield context.sleep(1) as never
      },
      "InvalidWorkflow",
      /with the star/,
    ],
    [
      "reads this outside until, even if it catches the error",
      function* (context, self) {
        try {
          return self.value
        } catch {
          return yield* near(context).note("went on")
        }
      },
      "InvalidWorkflow",
      /read this.value only in context.until.*call a query/,
    ],
    [
      "assigns to this",
      function* (context, self) {
        self.value = yield* context.all([])
      },
      "InvalidWorkflow",
      /cannot change this.value. Call a command/,
    ],
    [
      "assigns to this in a condition",
      function* (context, self) {
        yield* context.until(() => (self.value = 1))
      },
      "InvalidWorkflow",
      /changes `self`, but may only read/,
    ],
    [
      "has an async condition",
      function* (context) {
        return yield* context.until(async () => true)
      },
      "InvalidWorkflow",
      /must not be async/,
    ],
    [
      "creates a step in a condition",
      function* (context) {
        yield* context.until(() => context.sleep(1))
      },
      "InvalidWorkflow",
      /belongs in the workflow's own code/,
    ],
    [
      "passes a generator function to all",
      function* (context) {
        yield* context.all([codeOf as never])
      },
      "InvalidArgument",
      /call a generator function first/,
    ],
    [
      "calls crypto.randomUUID()",
      function* (context) {
        yield* context.sleep(crypto.randomUUID().length)
      },
      "Nondeterminism",
      /use context.random\(\)/,
    ],
    [
      "reads the machine's clock in a condition",
      function* (context) {
        yield* context.until(() => performance.now())
      },
      "Nondeterminism",
      /use context.now/,
    ],
    [
      "returns a result that is not data",
      function* (context) {
        return { all: yield* context.all([]), callback: () => 1 }
      },
      "ResultUnsupported",
      /result.callback.*Return plain data/,
    ],
    [
      "returns a value that reads the machine's clock while it is encoded",
      function* (context) {
        return new Proxy(yield* context.all([context.all([])]), {
          get: (list, name) => (name === "0" ? performance.now() : Reflect.get(list, name)),
        })
      },
      "Nondeterminism",
      /use context.now/,
    ],
    [
      "waits for a call whose result is too large",
      function* (context) {
        yield* near(context).text(70_000)
      },
      "ResultTooLarge",
      /limit of 65536 bytes. Return a reference/,
    ],
  ])("if it %s", (_, body, code, remedy) => {
    const world = new FlowWorld({
      *main(context, self) {
        context.undo(near(context).note("undone"))
        return yield* body(context, self, null)
      },
    })
    const error = { code, data: expect.stringMatching(remedy) }
    expect(world.status(world.start())).toMatchObject({ state: "failed", error })
    expect(world.notes()).toEqual(["undone"])
  })
})

describe("a workflow can catch the error", () => {
  it("of an argument that is not data, or too large, and nothing is sent", () => {
    const world = new FlowWorld({
      *main(context) {
        const errors: Array<unknown> = []
        for (const argument of [() => 1, "x".repeat(70_000)])
          try {
            yield* near(context).set(argument)
          } catch (error) {
            errors.push((error as ActorError).message)
          }
        return errors
      },
    })
    expect(world.status(world.start())).toMatchObject({
      stepCount: 0,
      result: [
        expect.stringMatching(/^InvalidArgument: Flow\/set: .*function/),
        expect.stringMatching(/the limit is 65536/),
      ],
    })
  })

  it("of an effect whose result is too large or not data, which is not attempted again", () => {
    const world = new FlowWorld({
      *main(context) {
        const [large, odd] = [() => "x".repeat(70_000), () => new WeakMap()]
        return yield* context.all([codeOf(context.run("large", large)), codeOf(context.run("odd", odd))])
      },
    })
    const id = world.start()
    for (const name of ["large", "odd"]) world.attempt(name).end()
    expect(world.result(id)).toEqual(["ResultTooLarge", "ResultUnsupported"])
  })
})

it("lets a workflow pass steps to the generators of an all, but notices one that none of them begins", () => {
  const world = new FlowWorld({
    *main(context, _, isForgetful) {
      if (isForgetful) near(context).note("forgotten")
      return yield* context.all([codeOf(near(context).fail("No")), codeOf(context.sleep(0))])
    },
  })
  expect(world.result(world.start())).toEqual(["No", undefined])
  const error = { code: "InvalidWorkflow", data: expect.stringMatching(/note\(\) never began/) }
  expect(world.status(world.start("main", "a", true))).toMatchObject({ state: "failed", error })
})

describe("too many open runs", () => {
  it("refuse the start of another, but no command, until some have ended", () => {
    const world = new FlowWorld({ main: (context) => context.sleep("1 minute")[Symbol.iterator]() })
    world.near.limit({ partitionBacklogBytes: 2000 })
    for (const key of ["a", "b"]) world.start("main", key)
    expect(world.near.call("go", "c", "main", null).outcome).toMatchObject({
      _tag: "Refused",
      detail: expect.stringContaining("open runs of this partition have reached the limit of 2000 bytes"),
    })
    expect(world.call("note", "a", "served")).toBe("served")
    world.advance(61_000)
    expect(world.status(world.start("main", "c")).state).toBe("running")
  })

  describe.each(["fail", "suspend"] as const)("with onFailure %s", (onFailure) => {
    const bodies: Record<string, Body> = {
      *main(context) {
        yield* context.sleep(1000)
        return yield* near(context, "child").go("note", "child")
      },
      *undone(context) {
        context.undo(near(context, "child").go("note", "undo"))
        yield* context.sleep(1000)
        throw new ActorError("No")
      },
      *note(context, _, text) {
        return yield* near(context).note(String(text))
      },
      filler: (context) => context.sleep("1 minute")[Symbol.iterator](),
    }
    const refused = (name: string, semantics?: number) => {
      const world = new FlowWorld(bodies, { onFailure })
      if (semantics !== undefined) world.useRules(semantics)
      world.near.limit({ partitionBacklogBytes: 2000 })
      const id = world.start(name)
      world.start("filler", "b")
      world.advance(20_000, 500)
      return { world, id }
    }

    it("let a run wait for its child, also across a restart", () => {
      const { world, id } = refused("main")
      expect([world.status(id).state, world.notes("child")]).toEqual(["running", []])
      const { history } = world.row(id)
      world.restart()
      world.advance(20_000, 500)
      expect(world.row(id).history).toBe(history)
      world.advance(30_000, 500)
      expect([world.result(id), world.notes("child")]).toEqual(["child", ["child"]])
    })

    it("let a compensation wait", () => {
      const { world, id } = refused("undone")
      expect(world.status(id).state).toBe("compensating")
      world.advance(50_000, 500)
      expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "No" } })
      expect([world.notes("child"), world.near.outbox.deadLetterCount]).toEqual([["undo"], 0])
    })

    it("start no child for a run that was cancelled or terminated while it waited", () => {
      for (const [action, state] of [
        ["cancel", "cancelled"],
        ["terminate", "terminated"],
      ] as const) {
        const { world, id } = refused("main")
        world.act(action, id)
        world.advance(6000, 500)
        expect([world.status(id).state, world.near.outbox.timers.size]).toEqual([state, 0])
        world.advance(50_000, 500)
        expect(world.notes("child")).toEqual([])
      }
    })

    it("end or suspend the run under execution rules 4", () => {
      const { world, id } = refused("main", 4)
      expect(world.status(id).state).toBe(onFailure === "fail" ? "failed" : "suspended")
    })
  })

  it("stop a workflow that starts itself without end", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.all(["l", "r"].map((side) => near(context, context.key + side).go("main", null)))
      },
    })
    world.near.limit({ partitionBacklogBytes: 20_000 })
    const id = world.start()
    world.advance(5000)
    expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "Backlogged" } })
    expect(world.near.outbox.runs.openCount).toBe(0)
  })
})

it("fails a run that overflows the stack, whatever its other code catches, and compensates alike everywhere", () => {
  const world = new FlowWorld({
    *main(context) {
      const descend = (): number => {
        context.undo(context.all([]))
        return descend() + 1
      }
      function* branch(): Steps<unknown> {
        context.undo(near(context).note("undone"))
        return yield* context.sleep(descend())
      }
      return yield* codeOf(context.all([branch()]))
    },
  })
  expect(world.status(world.start())).toMatchObject({ state: "failed", error: { code: "RangeError" } })
  expect(world.notes()).toEqual(["undone"])
})

describe("a workflow's own error code is not read as Lockstep's:", () => {
  it("Cancelled after a cancellation fails the run, and keeps its data", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* codeOf(context.sleep(1000))
        yield* near(context).fail("Cancelled")
      },
    })
    const id = world.start()
    world.cancel(id)
    expect(world.status(id)).toMatchObject({
      state: "failed",
      error: { code: "Cancelled", data: { amount: 5n } },
    })
  })

  it("Nondeterminism is no defect", () => {
    const world = new FlowWorld({
      *main(context, _, isOwn) {
        yield* context.all([])
        if (isOwn === true) throw new ActorError("Nondeterminism", "mine")
        return process.uptime()
      },
    })
    const [own, real] = [true, false].map((isOwn) => world.status(world.start("main", "a", isOwn)).error)
    expect(own).toEqual({ code: "Nondeterminism", data: "mine", isDefect: false })
    expect(real).toMatchObject({ code: "Nondeterminism", isDefect: true })
  })

  it.each([
    ["own", false],
    ["result", true],
    ["call", true],
    ["child", true],
  ])("ResultTooLarge from its %s has isDefect: %s", (source, isDefect) => {
    const world = new FlowWorld({
      *main(context, _, from) {
        yield* context.all([])
        if (from === "own") throw new ActorError("ResultTooLarge", "mine")
        if (from === "child") return yield* near(context).go("main", "result")
        return from === "call" ? yield* near(context).text(70_000) : "x".repeat(70_000)
      },
    })
    const { error } = world.status(world.start("main", "a", source))
    expect(error).toMatchObject({ code: "ResultTooLarge", isDefect })
  })

  it("a callee's TimedOut names another kind of step than a timeout does", () => {
    const world = new FlowWorld({
      *main(context) {
        const errors: Array<unknown> = []
        for (const begin of [() => near(context).fail("TimedOut"), () => context.until(() => false, 10)])
          try {
            yield* begin()
          } catch (error) {
            if (error instanceof ActorError) errors.push(`${error.code} ${error.step}`)
          }
        return errors
      },
    })
    const id = world.start()
    world.advance(1000)
    expect(world.status(id).result).toEqual(["TimedOut call", "TimedOut until"])
  })
})

it("refuses a workflow with an unknown value for onFailure", () => {
  expect(() => defineActor(flowOf({}, { onFailure: "retry" as never }))).toThrow('Use "fail" or "suspend"')
})
