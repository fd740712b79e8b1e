import { describe, expect, it } from "vitest"
import { FlowWorld } from "./flow-world.ts"
import { type Body, near } from "./flow.ts"

describe("a workflow", () => {
  it("reads the same clock and Math.random in every replay, however often its conditions have drawn", () => {
    const world = new FlowWorld({
      *main(context, self) {
        const isLogTime = (): boolean => Date.now() === context.now
        const before = [Math.random(), new Date().toISOString()]
        yield* near(context).note(before.join())
        const inCondition = yield* context.until(
          () => Math.random() < 1 && self.value === "go" && isLogTime(),
        )
        yield* near(context).note(`${Math.random()}`) // a replay compares the arguments
        yield* context.sleep(1000)
        return { before: before.join(), inCondition, isLogTime: isLogTime() }
      },
    })
    const id = world.start()
    for (const value of ["wait", "wait", "go"]) world.call("set", "a", value)
    world.restart()
    world.advance(1000)
    const [before] = world.notes() as Array<string>
    expect(world.result(id)).toEqual({ before, inCondition: true, isLogTime: true })
  })

  it("does not shift context.uuid() by using Math.random", () => {
    const [quiet, drawing] = [0, 3].map((draws) => {
      const world = new FlowWorld({
        *main(context) {
          for (let i = 0; i < draws; i++) Math.random()
          return [yield* context.all([]), context.uuid()]
        },
      })
      return world.result(world.start())
    })
    expect(drawing).toEqual(quiet)
  })

  it("that began under rules 3 keeps them, and so still replays its compensations", () => {
    const main: Body = function* (context) {
      context.undo(context.sleep(1000))
      yield* near(context).note(typeof Date.now())
    }
    const world = new FlowWorld({ main })
    world.useRules(3)
    const old = world.start()
    world.useRules(4)
    expect(world.status(old).state).toBe("compensating")
    const recent = world.start()
    world.advance(1000)
    expect(world.status(old)).toMatchObject({ state: "failed", error: { code: "Nondeterminism" } })
    expect(world.status(recent).state).toBe("completed")
  })
})
