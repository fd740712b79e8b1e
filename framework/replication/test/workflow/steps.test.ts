import { Command, Replicated } from "@lockstep/actor"
import type { ActorError } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { value } from "../harness/call.ts"
import { Far, mode } from "../messaging/agent.ts"
import { FlowWorld, tokenOf } from "./flow-world.ts"
import { codeOf, farNote, Flow, near } from "./flow.ts"

class Idle {
  runs = 0

  @Command()
  run(): void {
    this.runs++
  }
}

@Replicated({ name: "Unhosted", version: 1, mode, group: "far", messaging: true })
class Unhosted extends Idle {}

@Replicated({ name: "Unlinked", version: 1, mode, group: "nowhere", messaging: true })
class Unlinked extends Idle {}

describe("a call", () => {
  it("reaches a command of the run's own actor, and has its answer", () => {
    const world = new FlowWorld({
      *main(context) {
        return [yield* near(context).note("own"), yield* near(context).read()]
      },
    })
    expect(world.result(world.start())).toEqual(["own", ["own"]])
  })

  it("lets workflows of three actors call each other in a circle", () => {
    const world = new FlowWorld({
      *main(context, _, route) {
        const [next, ...rest] = route as ReadonlyArray<string>
        if (next === undefined) return yield* near(context).note("back")
        return `${context.key} ${String(yield* near(context, next).go("main", rest))}`
      },
    })
    expect(world.result(world.start("main", "a", ["b", "c", "a"]))).toBe("a b c back")
    expect(world.near.outbox.runs.openCount).toBe(0)
  })

  it("executes once in another group, although every replica restarts while the reply is lost", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* farNote(context, "once")
        return (yield* context.actor(Far, "x").read()).runs
      },
    })
    world.isLost = ({ from }) => from === world.far
    const id = world.start()
    world.restart()
    expect(world.status(id).waitsFor).toMatchObject([{ number: 1, kind: "call", target: 'Far("x").run' }])
    world.isLost = () => false
    world.advance(5000)
    expect(world.result(id)).toBe(1)
  })

  it("throws the callee's error into the workflow, and makes no dead letter", () => {
    const world = new FlowWorld({
      *main(context) {
        return [
          yield* codeOf(near(context).fail("Near")),
          yield* context.actor(Far, "x").run([{ fail: "Far" }]),
        ]
      },
    })
    const id = world.start()
    expect(world.status(id)).toMatchObject({ state: "failed", error: { code: "Far", data: { amount: 5n } } })
    expect(world.steps(id).map(({ error }) => error)).toEqual(["Near", "Far"])
    expect([world.near.outbox.deadLetterCount, world.far.outbox.deadLetterCount]).toEqual([0, 0])
  })

  it("tells in its error whether the callee has kept changes", () => {
    const world = new FlowWorld({
      *main(context) {
        const far = context.actor(Far, "x")
        const steps = [
          () => far.run([{ fail: "Kept" }]),
          () => near(context).fail("Undone"),
          () => context.actor(Unhosted, "x").run(),
          () => context.actor(Unlinked, "x").run(),
        ]
        const effects: Array<string> = []
        for (const step of steps)
          try {
            yield* step()
          } catch (error) {
            effects.push(`${(error as ActorError).code} ${(error as ActorError).tookEffect}`)
          }
        return effects
      },
    })
    expect(world.result(world.start())).toEqual(["Kept yes", "Undone no", "UnknownActor no", "Unlinked no"])
  })

  it("waits until the other group has enabled workflows, and then arrives once", () => {
    const world = new FlowWorld(
      {
        *main(context) {
          yield* farNote(context, "late")
        },
      },
      { isFarEnabled: false },
    )
    const id = world.start()
    world.advance(3000)
    expect([world.status(id).state, world.far.texts("x")]).toEqual(["running", []])
    world.far.change({ _tag: "EnableWorkflows" })
    world.advance(10_000)
    expect([world.status(id).state, world.far.texts("x")]).toEqual(["completed", ["late"]])
  })

  it("fails with the remedy if the callee's group is not linked", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* farNote(context, "lost")
      },
    })
    world.near.change({ _tag: "Link", links: [] })
    const error = { code: "Unlinked", data: expect.stringContaining("lockstep apply") }
    expect(world.status(world.start()).error).toEqual(error)
  })
})

describe("a child run", () => {
  it("starts once for two steps with one idempotency key, and both get its result", () => {
    const world = new FlowWorld({
      *main(context) {
        const child = () => context.actor(Flow, "b", { idempotencyKey: "k" }).go("child", null)
        return [...(yield* context.all([child(), child()])), yield* child()]
      },
      *child(context) {
        yield* near(context).note("ran")
        yield* context.sleep(1000)
        return context.id
      },
    })
    const id = world.start()
    world.advance(1500)
    const [first, ...others] = world.result(id) as ReadonlyArray<string>
    expect(others).toEqual([first, first])
    expect([world.result(first ?? ""), world.notes("b")]).toEqual([first, ["ran"]])
  })

  it("that starts itself without end stops at the limit of hops, and every ancestor fails", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* near(context).go("main", null)
      },
    })
    world.near.limit({ hops: 5 })
    expect(world.status(world.start())).toMatchObject({ state: "failed", error: { code: "TooManyHops" } })
    const { runs, deadLetterCount } = world.near.outbox
    expect([runs.size, runs.openCount, deadLetterCount]).toEqual([6, 0, 0])
  })
})

describe("a sleep", () => {
  it.each([0, -5, new Date(0)])("of %s is a recorded step, and ends at the next entry", (time) => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.sleep(time)
      },
    })
    world.near.log.late = []
    const id = world.start()
    expect(world.row(id).state).toBe("running")
    world.near.arrive()
    expect(world.row(id).state).toBe("completed")
    const { nowMs } = world.near
    expect(world.steps(id)).toMatchObject([{ kind: "sleep", dueMs: nowMs, endedMs: nowMs }])
  })

  it("of a month ends on time without a caller, after a restart", () => {
    const world = new FlowWorld({
      *main(context) {
        const startedMs = context.now
        yield* context.sleep("30 days")
        return context.now - startedMs
      },
    })
    const id = world.start()
    world.restart()
    world.advance(30 * 86_400_000 - 500, Infinity)
    expect(world.row(id).state).toBe("running")
    world.advance(500)
    expect(world.row(id).state).toBe("completed")
    expect(world.result(id)).toBe(30 * 86_400_000)
  })
})

describe("until", () => {
  const waiting = (): FlowWorld =>
    new FlowWorld({
      *main(context, self) {
        return yield* context.until(() => self.value, "10 seconds")
      },
    })

  it("returns at once if the awaited command came first", () => {
    const world = waiting()
    world.call("set", "a", "early")
    const id = world.start()
    expect(world.row(id).state).toBe("completed")
    expect(world.result(id)).toBe("early")
  })

  it("sees a value that the same entry sets and clears just after the run began to wait", () => {
    const world = waiting()
    const { client } = world.near
    const started = client.issue("go", "a", "main", null)
    const set = client.issue("set", "a", "brief")
    client.issue("set", "a", null)
    world.run()
    expect(set.seq).toBe(started.seq)
    expect(world.result(value(started) as string)).toBe("brief")
  })

  it("sees the change of the call whose reply lets the run begin to wait", () => {
    const world = new FlowWorld({
      *main(context, self) {
        yield* near(context).set("own")
        return yield* context.until(() => self.value)
      },
    })
    expect(world.result(world.start())).toBe("own")
  })

  it("keeps its first deadline through a restart halfway", () => {
    const world = waiting()
    const id = world.start()
    world.advance(5000)
    world.restart()
    world.advance(4500)
    expect(world.row(id).state).toBe("running")
    world.advance(500)
    const { startedMs, ...status } = world.status(id)
    expect(status).toMatchObject({
      state: "failed",
      error: { code: "TimedOut" },
      endedMs: startedMs + 10_000,
    })
  })

  it("leaves no deadline behind once its condition is true", () => {
    const world = new FlowWorld({
      *main(context, self) {
        yield* context.until(() => self.value === 1, "2 seconds")
        yield* context.until(() => self.value === 2)
      },
    })
    const id = world.start()
    world.call("set", "a", 1)
    expect(world.near.outbox.dueMs).toBeUndefined()
    const ticks = world.near.writersOf("Tick")
    world.advance(3000)
    expect(world.near.writersOf("Tick")).toEqual(ticks)
    expect(world.status(id).waitsFor).toMatchObject([{ number: 2, kind: "until" }])
  })
})

describe("all and race", () => {
  it("has an empty list at once for an empty list", () => {
    const world = new FlowWorld({
      *main(context) {
        return yield* context.all([])
      },
    })
    expect(world.status(world.start())).toMatchObject({ state: "completed", result: [], stepCount: 0 })
  })

  it("cancels the waits that lose a race, so that the run can end", () => {
    const world = new FlowWorld({
      *main(context, self) {
        return yield* context.race([
          context.until(() => self.value),
          context.sleep("1 day"),
          near(context).note("won"),
        ])
      },
    })
    const id = world.start()
    expect(world.result(id)).toBe("won")
    expect(world.steps(id).map(({ error }) => error)).toEqual(["Cancelled", "Cancelled", undefined])
  })

  it.each([
    { raceMs: 3000, result: [undefined, "in"] },
    { raceMs: 500, result: undefined },
  ])("treats an all inside a race like any step, against a sleep of $raceMs ms", ({ raceMs, result }) => {
    const world = new FlowWorld({
      *main(context) {
        const all = context.all([context.sleep(1000), near(context).note("in")])
        return yield* context.race([all, context.sleep(raceMs)])
      },
    })
    const id = world.start()
    world.restart()
    world.advance(1000)
    expect(world.result(id)).toEqual(result)
    expect(world.steps(id).filter(({ error }) => error === "Cancelled")).toHaveLength(1)
  })

  it("executes no part again when a run asks for the results of an all that has failed", () => {
    const world = new FlowWorld({
      *main(context) {
        const parts = [near(context).fail("No"), farNote(context, "far"), near(context).note("near")]
        const results = [yield* codeOf(context.all(parts))]
        for (const part of parts) results.push(yield* codeOf(part))
        return results
      },
    })
    const id = world.start()
    expect(world.status(id)).toMatchObject({ result: ["No", "No", undefined, "near"], stepCount: 3 })
    expect([world.notes(), world.far.texts("x")]).toEqual([["near"], ["far"]])
  })
})

describe("an actor with an open run", () => {
  const bodies = {
    *main(context: Parameters<typeof near>[0]) {
      yield* context.sleep("90 seconds")
    },
  }

  it("cannot be deleted until the run has ended", () => {
    const world = new FlowWorld(bodies)
    world.call("note", "a", "kept")
    const id = world.start()
    expect(world.near.call("remove", "a").outcome).toMatchObject({ code: "RunsOpen" })
    expect(world.notes()).toEqual(["kept"])
    world.cancel(id)
    world.call("remove", "a")
    expect([world.notes(), world.status(id).state]).toEqual([[], "cancelled"])
  })

  it("keeps a refused deletion through a rollback after the run has ended", () => {
    const world = new FlowWorld(bodies)
    const id = world.start()
    world.call("tryRemove", "a")
    world.cancel(id)
    expect(world.near.call("fail", "a", "No").outcome).toMatchObject({ code: "No" })
    expect(world.notes()).toEqual(["RunsOpen"])
  })

  it("does not expire, and lives its full time after the run", () => {
    const world = new FlowWorld(bodies, { expiresAfter: "1 minute" })
    world.call("note", "a", "kept")
    const id = world.start()
    world.advance(90_000, 30_000)
    expect([world.status(id).state, world.notes()]).toEqual(["completed", ["kept"]])
    world.advance(59_500, Infinity)
    expect(world.notes()).toEqual(["kept"])
    world.advance(500)
    expect(world.notes()).toEqual([])
  })
})

describe("a run that has ended", () => {
  it("is forgotten after a day, also in an idle log, while an open one stays", () => {
    const world = new FlowWorld({
      *main(context, _, ms) {
        yield* context.sleep(Number(ms))
      },
    })
    const [read, open] = [world.start("main", "a", 0), world.start("main", "a", 1e12)]
    world.advance(86_400_000 - 500, Infinity)
    const idle = world.start("main", "a", 0)
    expect(world.status(read).state).toBe("completed")
    world.advance(500)
    expect(world.status(read)).toBeNull()
    world.advance(26 * 3_600_000, Infinity)
    expect(world.near.outbox.runs.get(tokenOf(idle))).toBeUndefined()
    expect(world.status(open).state).toBe("running")
  })

  it("is unknown under another key, and for arguments that are no token", () => {
    const world = new FlowWorld({
      *main(context) {
        yield* context.all([])
      },
    })
    const token = tokenOf(world.start())
    expect(world.call("lockstep/run-status", "a", token)).toMatchObject({ state: "completed" })
    for (const args of [["b", token], ["a"], ["a", 5]] as const)
      expect(world.call("lockstep/run-cancel", args[0], ...args.slice(1))).toBeNull()
  })
})
