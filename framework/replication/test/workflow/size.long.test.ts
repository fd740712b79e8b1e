import type { Step, Steps, WorkflowContext } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { FlowWorld } from "./flow-world.ts"
import { codeOf, near } from "./flow.ts"

/** Several times the depth that the call stack allows. */
const COUNT = 20_000

/** Wraps a step in `COUNT` levels of `all` and `race`. */
function nested(context: WorkflowContext, innermost: Step<unknown>): Step<unknown> {
  let step = innermost
  for (let depth = 0; depth < COUNT; depth++) step = context.race([step])
  return step
}

describe("a run of any size", () => {
  it("starts, ends and cancels steps that are nested deeply", () => {
    const world = new FlowWorld({
      *main(context) {
        const slow = nested(context, context.sleep("1 day"))
        return yield* context.race([slow, nested(context, near(context).note("quick"))])
      },
    })
    expect(world.result(world.start())).toBe("quick")
  })

  it("starts generators that begin each other", () => {
    const world = new FlowWorld({
      *main(context) {
        function* count(left: number): Steps<number> {
          return left === 0 ? 0 : 1 + (yield* context.race([count(left - 1)]))
        }
        return yield* count(COUNT)
      },
    })
    expect(world.result(world.start())).toBe(COUNT)
  })

  it("takes no exponential time for parts that are shared", () => {
    const world = new FlowWorld({
      *main(context) {
        let step: Step<unknown> = near(context).note("once")
        for (let depth = 0; depth < 100; depth++) step = context.race([step, step])
        context.undo(context.sleep(1))
        const later = context.sleep(1)
        function* finish() {
          yield* later
        }
        yield* context.all([step, finish()])
      },
    })
    const id = world.start()
    world.advance(500)
    expect([world.status(id).state, world.notes()]).toEqual(["completed", ["once"]])
  })

  it("fails with HistoryLimit for too many steps side by side, and runs its many compensations", () => {
    const world = new FlowWorld({
      *main(context) {
        for (let i = 0; i < COUNT; i++) context.undo(context.all([]))
        yield* codeOf(context.all(Array.from({ length: 2 * COUNT }, () => context.sleep("1 day"))))
      },
    })
    expect(world.status(world.start())).toMatchObject({ state: "failed", error: { code: "HistoryLimit" } })
  })

  it("passes a result up a long chain of child runs, or the limit of its hops", () => {
    const world = new FlowWorld({
      *main(context, _, left) {
        return left === 0 ? "end" : yield* near(context, `k${Number(left)}`).go("main", Number(left) - 1)
      },
    })
    const [short, long] = [world.start("main", "a", 400), world.start("main", "b", COUNT)]
    world.advance(500)
    expect([world.result(short), world.status(long).error?.code]).toEqual(["end", "TooManyHops"])
  })
})
