import { defineActors, formatRunId, parseRunId, type RunAddress } from "@lockstep/actor"
import { ActorError, decode } from "@lockstep/core"
import { restartObstacleOf, stepDetailsOf, successorOf } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { FlowWorld, outage, tokenOf } from "./flow-world.ts"
import { type Body, codeOf, farNote, flowOf, type FlowOptions, near, raise } from "./flow.ts"

const SUSPEND = { onFailure: "suspend" } as const

function deployed(main: Body, options: FlowOptions = SUSPEND): FlowWorld {
  const world = new FlowWorld({ main }, options)
  world.deploy({ main }, options)
  return world
}

function bug(): never {
  throw new TypeError("total is not a function")
}

/** Charges, calls `between`, and ships. */
function orderWith(between: () => unknown): Body {
  return function* (context) {
    yield* near(context).note("charge")
    context.undo(near(context).note("refund"))
    between()
    yield* near(context).note("ship")
  }
}

const mailing: Body = function* (context) {
  context.undo(near(context).note("undone"))
  return yield* context.run("mail", outage, { attempts: 1 })
}

describe.each([
  { code: "NoSuchKey", isException: true, state: "suspended" },
  { code: "CardError", isException: false, state: "failed" },
])("the error $code, despite its name,", ({ code, isException, state }) => {
  const bodies: Record<string, Body> = {
    workflow: () => raise(code),
    call: function* (context) {
      yield* near(context).raise(code)
    },
    effect: function* (context) {
      yield* context.run("mail", () => raise(code), { attempts: 1 })
    },
  }

  it.each(Object.entries(bodies))("keeps its kind if the %s throws it", (source, body) => {
    const statusWith = (options: FlowOptions) => {
      const world = deployed(body, options)
      const id = world.start()
      if (source === "effect") world.attempt("mail").end()
      world.advance(1000)
      return world.status(id)
    }
    expect(statusWith({}).error).toEqual({ code, data: null, isException })
    expect(statusWith(SUSPEND).state).toBe(state)
  })
})

describe('with onFailure: "suspend"', () => {
  it("an exception suspends the run until a build goes on from there, and no step repeats", () => {
    let count = 0
    const world = deployed(orderWith(() => (count++, bug())))
    const id = world.start()
    const tries = count
    world.advance(180_000, 30_000)
    expect(world.status(id)).toMatchObject({
      state: "suspended",
      mismatch: "after step 1, the workflow threw TypeError: total is not a function",
    })
    expect([count, world.notes()]).toEqual([tries, ["charge"]])
    world.deploy({ main: orderWith(() => undefined) }, SUSPEND)
    world.advance(1000)
    expect([world.row(id).state, world.notes()]).toEqual(["completed", ["charge", "ship"]])
  })

  it("a step keeps the time at which it ended, however late the run goes on", () => {
    const world = deployed(orderWith(bug))
    const id = world.start()
    const [first] = world.steps(id)
    world.advance(1000)
    world.act("resume", id)
    expect(world.steps(id)).toEqual([first])
    world.deploy({ main: orderWith(() => undefined) }, SUSPEND)
    world.advance(1000)
    expect([world.row(id).state, world.steps(id)[0]]).toEqual(["completed", first])
  })

  it("an ActorError fails the run", () => {
    const world = deployed(
      orderWith(() => {
        throw new ActorError("Declined")
      }),
    )
    expect([world.status(world.start()).state, world.notes()]).toEqual(["failed", ["charge", "refund"]])
  })

  it("an exception before the first step suspends the run", () => {
    const world = deployed(bug)
    const id = world.start()
    expect(world.status(id)).toMatchObject({ state: "suspended", stepCount: 0 })
    world.deploy({ main: orderWith(() => undefined) }, SUSPEND)
    world.advance(1000)
    expect(world.notes()).toEqual(["charge", "ship"])
  })

  it("an exception in one branch leaves the others open, and their results are kept", () => {
    const parallelWith = (after: () => unknown): Body =>
      function* (context) {
        function* branch() {
          yield* context.sleep(500)
          return after()
        }
        return yield* context.all([
          branch(),
          context.sleep(500),
          context.run("mail", () => "sent"),
          farNote(context, "far"),
        ])
      }
    const world = deployed(parallelWith(bug))
    world.isLost = () => true
    const id = world.start()
    world.advance(500)
    world.isLost = () => false
    world.attempt("mail").end()
    world.advance(5000)
    world.act("resume", id)
    expect([world.status(id).state, world.attempt("mail").isAborted]).toEqual(["suspended", false])
    world.deploy({ main: parallelWith(() => "fixed") }, SUSPEND)
    world.advance(1000)
    expect(world.result(id)).toEqual(["fixed", undefined, "sent", undefined])
    expect([world.attempts.length, world.far.texts("x")]).toEqual([1, ["far"]])
  })

  it("an effect that has used up its attempts gets new ones, under the same id", () => {
    const world = deployed(mailing)
    const id = world.start()
    world.attempt("mail").end()
    world.advance(180_000, 30_000)
    expect(world.status(id).mismatch).toBe(
      "step 1: the effect has used up its attempts, and the last failed with RangeError",
    )
    expect(world.attempts.length).toBe(1)
    world.act("resume", id)
    world.attempt("mail").end(() => "sent")
    expect([world.result(id), world.notes(), new Set(world.attempts.map((one) => one.id)).size]).toEqual([
      "sent",
      [],
      1,
    ])
  })

  it("one resume is enough for parallel effects that have failed in the same outage", () => {
    const world = deployed(function* (context) {
      return yield* context.all(["mail", "print"].map((name) => context.run(name, outage, { attempts: 1 })))
    })
    const id = world.start()
    for (const name of ["mail", "print"]) world.attempt(name).end()
    world.act("resume", id)
    for (const name of ["mail", "print"]) world.attempt(name).end(() => name)
    expect(world.result(id)).toEqual(["mail", "print"])
  })

  it("a workflow may catch the failure of an effect, without the exception's message", () => {
    const world = deployed(function* (context) {
      try {
        return yield* context.run("mail", outage, { attempts: 1 })
      } catch (error) {
        return (error as ActorError).message
      }
    })
    const id = world.start()
    world.attempt("mail").end()
    expect(world.result(id)).toBe("RangeError")
  })

  it("a call that has thrown and was rolled back is repeated by the next build", () => {
    const main = orderWith(() => undefined)
    const world = deployed(main, { ...SUSPEND, hasBrokenNote: true })
    const id = world.start()
    expect(world.status(id).mismatch).toBe("step 1: the call failed with TypeError")
    world.deploy({ main }, SUSPEND)
    world.advance(1000)
    expect([world.row(id).state, world.notes()]).toEqual(["completed", ["charge", "ship"]])
  })

  it("a call that has thrown and kept its changes is repeated only by an operator", () => {
    const main = orderWith(() => undefined)
    const world = deployed(main, { ...SUSPEND, onError: "keep", hasBrokenNote: true })
    const id = world.start()
    world.deploy({ main }, { ...SUSPEND, onError: "keep" })
    world.advance(1000)
    expect([world.status(id).mismatch, world.notes()]).toEqual([
      expect.stringMatching(/may have changed/),
      ["charge"],
    ])
    world.act("resume", id)
    expect([world.status(id).state, world.notes()]).toEqual(["completed", ["charge", "charge", "ship"]])
  })

  it("calls that have failed side by side are all repeated, with the corrected arguments", () => {
    const askingFor = (length: number): Body =>
      function* (context) {
        const texts = yield* context.all(["a", "b", "c"].map((key) => near(context, key).text(length)))
        yield* context.sleep(5000)
        return texts
      }
    const world = deployed(askingFor(-1))
    const id = world.start()
    expect(world.status(id).mismatch).toBe("step 1: the call failed with RangeError")
    world.deploy({ main: askingFor(1) }, SUSPEND)
    world.advance(1000)
    expect(world.row(id).state).toBe("running")
    world.deploy({ main: askingFor(2) }, SUSPEND)
    expect(world.status(id).mismatch).toContain("passes other arguments")
    world.deploy({ main: askingFor(1) }, SUSPEND)
    world.advance(6000)
    expect(world.result(id)).toEqual(["x", "x", "x"])
  })

  it.each([
    ["ResultUnsupported", () => bug],
    ["ResultTooLarge", () => "x".repeat(100_000)],
  ])("a result that causes %s suspends the run, and undoes nothing", (code, wrong) => {
    const returning = (result: () => unknown): Body =>
      function* (...args) {
        yield* orderWith(() => undefined)(...args)
        return result()
      }
    const world = deployed(returning(wrong))
    const id = world.start()
    expect(world.status(id).mismatch).toContain(code)
    world.deploy({ main: returning(() => 1) }, SUSPEND)
    world.advance(1000)
    expect([world.result(id), world.notes()]).toEqual([1, ["charge", "ship"]])
  })

  it("an effect whose result is not data is not repeated, and the reason has a remedy that works", () => {
    const world = deployed(mailing)
    const id = world.start()
    world.attempt("mail").end(() => bug)
    expect(world.status(id).mismatch).toContain("Deploy code that catches its error")
    world.deploy({ main: (...args) => codeOf(mailing(...args)) }, SUSPEND)
    world.advance(1000)
    expect([world.result(id), world.attempts.length]).toEqual(["ResultUnsupported", 1])
  })

  it("a failure in the cleanup of a race's loser suspends the run", () => {
    const main: Body = function* (context) {
      function* loser() {
        try {
          yield* context.sleep("1 day")
        } finally {
          yield* near(context).note("released")
        }
      }
      yield* context.race([loser(), context.sleep(100)])
    }
    const world = deployed(main, { ...SUSPEND, hasBrokenNote: true })
    const id = world.start()
    world.advance(1000)
    expect(world.status(id).mismatch).toBe("step 3: the call failed with TypeError")
    world.deploy({ main }, SUSPEND)
    world.advance(1000)
    expect([world.row(id).state, world.notes()]).toEqual(["completed", ["released"]])
  })

  it("a sleep that two races share is a mistake, and no cancellation", () => {
    const world = deployed(function* (context) {
      const deadline = context.sleep("1 day")
      for (const text of ["a", "b"]) yield* context.race([near(context).note(text), deadline])
    })
    expect(world.status(world.start()).mismatch).toMatch(/InvalidWorkflow: .* the same Date/)
    expect(world.notes()).toEqual(["a"])
  })

  it("a condition that has thrown is evaluated again", () => {
    const waitingFor = (condition: () => unknown): Body =>
      function* (context) {
        return yield* context.until(condition)
      }
    const world = deployed(waitingFor(bug))
    const id = world.start()
    expect(world.status(id).mismatch).toBe(
      "step 1: the condition failed with TypeError: total is not a function",
    )
    expect(world.near.events.filter(({ event }) => event === "actor-threw")).toMatchObject([
      { error: { message: "total is not a function" } },
    ])
    world.deploy({ main: waitingFor(() => "true now") }, SUSPEND)
    world.advance(1000)
    expect(world.result(id)).toBe("true now")
  })

  it("a cancellation undoes a suspended run", () => {
    const world = new FlowWorld({ main: orderWith(bug), mailing }, SUSPEND)
    const [threw, exhausted] = [world.start(), world.start("mailing", "b")]
    world.attempt("mail").end()
    world.cancel(threw)
    world.act("cancel", exhausted)
    expect([world.status(threw).state, world.notes()]).toEqual(["failed", ["charge", "refund"]])
    expect([world.status(exhausted).state, world.notes("b"), world.attempts.length]).toEqual([
      "cancelled",
      ["undone"],
      1,
    ])
  })

  it("entries under rules 3 fail the run, and ignore an operator's action", () => {
    const world = new FlowWorld({ main: orderWith(bug) }, SUSPEND)
    world.useRules(3)
    const id = world.start()
    const { revision } = world.near.outbox.settings
    world.act("restart", id)
    expect([world.status(id).state, world.near.outbox.settings.revision]).toEqual(["failed", revision])
  })
})

describe("a failure inside try and finally", () => {
  const locked = (work: Body): Body =>
    function* (context, self, argument) {
      context.undo(near(context).note("undone"))
      try {
        return yield* work(context, self, argument)
      } finally {
        yield* near(context, "lock").note("unlock")
      }
    }
  const mail: Body = function* (context) {
    return yield* context.run("mail", outage, { attempts: 1 })
  }
  const inPart: Body = function* (context, self) {
    return (yield* context.all([locked(mail)(context, self, null)]))[0]
  }

  it.each([locked(mail), inPart])("suspends the run at the effect, before the block runs (%#)", (main) => {
    const world = new FlowWorld({ main }, SUSPEND)
    const id = world.start()
    world.attempt("mail").end()
    expect([world.status(id).mismatch, world.notes("lock")]).toEqual([expect.stringMatching(/^step 1: /), []])
    world.act("resume", id)
    world.attempt("mail").end(() => "sent")
    expect([world.result(id), world.notes("lock")]).toEqual(["sent", ["unlock"]])
  })

  it("suspends the run at the call, and a cancellation runs the block", () => {
    const main = locked(function* (context) {
      yield* near(context).note("charge")
    })
    const world = new FlowWorld({ main }, { ...SUSPEND, hasBrokenNote: true })
    const id = world.start()
    expect(world.status(id)).toMatchObject({
      mismatch: "step 1: the call failed with TypeError",
      stepCount: 1,
    })
    world.restart({ main }, SUSPEND)
    world.cancel(id)
    expect([world.status(id).state, world.notes("lock"), world.notes()]).toEqual([
      "failed",
      ["unlock"],
      ["undone"],
    ])
  })

  it("still reaches a catch around the block", () => {
    const world = new FlowWorld(
      { main: (context, self) => codeOf(locked(mail)(context, self, null)) },
      SUSPEND,
    )
    const id = world.start()
    world.attempt("mail").end()
    expect([world.result(id), world.notes("lock")]).toEqual(["RangeError", ["unlock"]])
  })

  it("names the remedy if a catch has passed it on", () => {
    const main = locked(function* (context, self) {
      try {
        yield* mail(context, self, null)
      } catch (error) {
        context.log.error("no mail")
        throw error
      }
    })
    const world = new FlowWorld({ main }, SUSPEND)
    const id = world.start()
    world.attempt("mail").end()
    expect(world.status(id).mismatch).toMatch(
      /^step 1 failed with RangeError\. .*Cancel the run, then restart it$/,
    )
    world.cancel(id)
    expect([world.status(id).state, world.notes()]).toEqual(["failed", ["undone"]])
  })

  it("names the remedy for the workflow's own exception, also once the code is corrected", () => {
    const world = deployed(locked(bug))
    const id = world.start()
    expect(world.status(id).mismatch).toMatch(/threw TypeError.* cancel the run before you deploy/)
    world.deploy({ main: locked(mail) }, SUSPEND)
    world.advance(1000)
    expect(world.status(id).mismatch).toMatch(/the history has the call.* deploy the earlier code/)
    world.cancel(id)
    world.deploy({ main: locked(bug) }, SUSPEND)
    world.advance(1000)
    expect([world.status(id).state, world.notes()]).toEqual(["failed", ["undone"]])
  })
})

describe("a restart", () => {
  it("starts one new run with the same input and the present code, however often it is asked for", () => {
    const world = deployed(bug, {})
    const id = world.start("main", "a", "input")
    const main: Body = function* (context, _, argument) {
      return [yield* near(context).note(String(argument)), context.version]
    }
    world.deploy({ main }, { version: 2 })
    world.act("restart", id, id)
    const address = parseRunId(id) as RunAddress
    const successor = formatRunId({ ...address, token: successorOf(address.token) })
    expect([world.result(successor), world.notes(), world.status(id).state]).toEqual([
      ["input", 2],
      ["input"],
      "failed",
    ])
  })

  it("is known to be impossible once the code has lost the workflow", () => {
    const world = new FlowWorld({ main: bug })
    const id = world.start()
    world.restart({}, { hasNoWorkflow: true })
    expect(restartObstacleOf(world.row(id), world.near.outbox)).toBe("no-workflow")
  })

  it("leaves out runs that are open, completed or children", () => {
    const world = new FlowWorld({
      *main(context) {
        return yield* codeOf(near(context, "b").go("bug", null))
      },
      bug,
      mailing,
    })
    const { runs } = world.near.outbox
    world.start()
    world.start("mailing", "c")
    const all = [...runs.unordered()].toSorted((a, b) => a.key.localeCompare(b.key))
    world.near.change({ _tag: "Runs", action: "restart", tokens: all.map(({ token }) => token) })
    expect([runs.size, ...all.map((run) => restartObstacleOf(run, world.near.outbox))]).toEqual([
      3,
      "completed",
      "child",
      "open",
    ])
  })
})

it("an operator sees each step's arguments, each attempt's error and each condition, also of an ended run", () => {
  const main: Body = function* (context, self) {
    yield* near(context).note("hello")
    yield* context.run("mail", outage, { backoff: 0 })
    yield* context.until(() => self.value === "paid")
  }
  const world = new FlowWorld({ main })
  const id = world.start()
  world.attempt("mail").end()
  world.advance(1000)
  world.attempt("mail").end(() => "sent")
  world.near.change({ _tag: "Terminate", token: tokenOf(id) })
  const details = stepDetailsOf(world.row(id), {
    group: "near",
    definitions: defineActors([flowOf({ main })]),
  })
  expect(decode(details.get(1)?.args ?? new Uint8Array())).toEqual(["hello"])
  expect(details.get(2)?.failures).toMatchObject([{ code: "RangeError", detail: '"the service is down"' }])
  expect(details.get(3)?.condition).toBe('() => self.value === "paid"')
})
