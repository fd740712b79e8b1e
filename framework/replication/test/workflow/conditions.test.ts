import { describe, expect, it } from "vitest"
import { R0 } from "../messaging/world.ts"
import { FlowWorld } from "./flow-world.ts"
import { type Body, codeOf, near } from "./flow.ts"

const assigning: Body = function* (context, self) {
  let found: unknown = "unset"
  yield* codeOf(context.until(() => (found = self.value)))
  yield* context.sleep(500)
  return found
}

const counting: Body = function* (context) {
  let count = 0
  const next = (): number => ++count
  yield* context.all(Array.from({ length: 500 }, () => context.sleep(0)))
  yield* context.until(() => next())
  yield* context.sleep(500)
  yield* near(context).note(String(count))
  yield* context.sleep(5000)
}

/** Takes an item in a way that the condition's source does not show. */
const take = (self: { value: unknown }): unknown => (self.value as Array<number> | null)?.pop()

describe("a condition that writes", () => {
  it("to a variable fails the run, whatever the workflow catches", () => {
    const world = new FlowWorld({ main: assigning })
    const error = { code: "InvalidWorkflow", data: expect.stringContaining("changes `found`") }
    expect(world.status(world.start())).toMatchObject({ state: "failed", error })
  })

  it("to its actor fails the run, and the other runs see the actor unchanged", () => {
    const world = new FlowWorld({
      *main(context, self) {
        return yield* context.until(() => take(self))
      },
      *reader(context, self) {
        return yield* context.until(() => self.value)
      },
    })
    const taker = world.start()
    world.advance(100)
    const reader = world.start("reader")
    world.call("set", "a", [1, 2])
    expect(world.status(taker).error?.data).toContain("changes its actor")
    expect(world.result(reader)).toEqual([1, 2])
  })

  it("to an argument fails the run, even through a function from elsewhere", () => {
    const world = new FlowWorld({
      *main(context, _, input) {
        return yield* context.until(() => take({ value: input }))
      },
    })
    expect(world.status(world.start("main", "a", [1, 2])).error?.data).toContain("changes an argument")
  })

  it.each([3, 4])(
    "loses its change in a run that began under rules 3, at entries under rules %d",
    (rules) => {
      const world = new FlowWorld({ main: assigning })
      world.useRules(3)
      const id = world.start()
      world.useRules(rules)
      world.call("set", "a", "set")
      world.advance(500)
      expect(world.result(id)).toBe("unset")
    },
  )

  it("through a function leaves all replicas alike, also after a long history", () => {
    const world = new FlowWorld({ main: counting })
    const id = world.start()
    world.advance(300)
    world.near.start(R0)
    world.advance(7000)
    expect([world.status(id).state, world.notes()]).toEqual(["completed", ["0"]])
  })

  it("in a method with a reader's name leaves all replicas alike", () => {
    const world = new FlowWorld({
      *main(context) {
        const cache = { hits: 0, get: (): number => ++cache.hits }
        yield* context.all(Array.from({ length: 500 }, () => context.sleep(0)))
        yield* context.until(() => cache.get())
        yield* context.sleep(500)
        yield* near(context).note(String(cache.hits))
      },
    })
    world.start()
    world.advance(7000)
    expect(world.notes()).toEqual(["0"])
  })

  it("keeps its change after a long history at entries under rules 3, as it did then", () => {
    const world = new FlowWorld({ main: counting })
    world.useRules(3)
    world.start()
    world.advance(7000)
    expect(world.notes()).toEqual(["1"])
  })
})
