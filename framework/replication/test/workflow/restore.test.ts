import type { WorkflowContext } from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { type Body, codeOf, farNote, near } from "./flow.ts"
import { FlowWorld, tokenOf } from "./flow-world.ts"

// Two worlds that begin alike stand for a group, and for that group restored from a backup. They then diverge.

const effect = (context: WorkflowContext, name: string) => context.run(name, () => null)
const child: Body = function* (context) {
  yield* effect(context, `child ${context.key}`)
}

function idsIn({ attempts }: FlowWorld): Record<string, string> {
  const ids = Object.fromEntries(attempts.map(({ name, id }) => [name, id]))
  expect(new Set(Object.values(ids)).size).toBe(Object.keys(ids).length)
  return ids
}

describe("work that a restored group repeats", () => {
  it("has the same effect ids, in whichever order its generators proceed", () => {
    const main: Body = function* (context) {
      const branch = function* (key: string) {
        yield* effect(context, `reserve ${key}`)
        yield* context.all([effect(context, `charge ${key}`), near(context, key).go("child", null)])
      }
      yield* context.all([branch("x"), branch("y")])
    }
    const [first, second] = ["xy", "yx"].map((order) => {
      const world = new FlowWorld({ main, child })
      world.start()
      for (const key of order) world.attempt(`reserve ${key}`).end()
      return idsIn(world)
    })
    // Other systems have stored these ids. Never change them.
    expect(first).toMatchInlineSnapshot(`
      {
        "charge x": "7b1dd8c1f1ee41ef26fd-d3a09e985c0be0c",
        "charge y": "7b1dd8c1f1ee41ef26fd-e3815210fee8d48",
        "child x": "57ca28e1411592b806fe-1",
        "child y": "8ba136026e2739f7c402-1",
        "reserve x": "7b1dd8c1f1ee41ef26fd-1",
        "reserve y": "7b1dd8c1f1ee41ef26fd-2",
      }
    `)
    expect(second).toEqual(first)
  })

  it("has the same effect ids in the runs that a timer or a called command starts", () => {
    const main: Body = function* (context) {
      yield* context.sleep(1000)
      yield* near(context, "called").launch(0, 0)
    }
    const [first, second] = [0, 1].map((otherCalls) => {
      const world = new FlowWorld({ main, child })
      world.start()
      world.call("launch", "timer", 0, 1000)
      world.call("launch", "handler", 1, 1000)
      if (otherCalls > 0) world.call("launch", "other", 0, 1e6)
      world.advance(2000, 500 + 200 * otherCalls)
      return idsIn(world)
    })
    expect(first).toMatchInlineSnapshot(`
      {
        "child called": "1c2db1da49fa439b25be-1",
        "child handler": "cd10c8471a5976337796-1",
        "child timer": "5a9f665f272701ee9d39-1",
      }
    `)
    expect(second).toEqual(first)
  })

  it("has the same effect ids in a run at the end of a chain of messages and timers", () => {
    const main: Body = function* (context) {
      yield* context.sleep(1000)
      yield* near(context, "called").launch(3, 500)
    }
    const [first, second] = [0, 1].map((otherCalls) => {
      const world = new FlowWorld({ main, child })
      world.start()
      world.call("launch", "timer", 3, 1000)
      if (otherCalls > 0) world.call("launch", "other", 0, 1e6)
      world.advance(4000, 500 + 200 * otherCalls)
      return idsIn(world)
    })
    expect(Object.keys(first ?? {})).toEqual(["child timer", "child called"])
    expect(second).toEqual(first)
  })
})

it("rearranged code changes no effect's id, and uses none twice", () => {
  const bodyOf = (hasUndo: boolean): Body =>
    function* (context) {
      const branch = function* () {
        yield* effect(context, "a")
        if (hasUndo) context.undo(effect(context, "undo"))
        yield* effect(context, "b")
        yield* effect(context, "c")
      }
      yield* context.all([branch()])
    }
  const world = new FlowWorld({ main: bodyOf(true) })
  world.start()
  world.attempt("a").end()
  const { id } = world.attempt("b")
  world.restart({ main: bodyOf(false) })
  world.advance(10_000)
  expect(world.attempt("b")).toMatchObject({ id, attempt: 2 })
  world.attempt("b").end()
  expect(Object.keys(idsIn(world))).toEqual(["a", "b", "c"])
})

describe("a probe", () => {
  it("fails the call whose request a reset has given up, and not the one that is on its way", () => {
    const world = new FlowWorld({ main: (context) => codeOf(farNote(context, context.key)) })
    const { near: caller, far } = world
    world.isLost = () => true
    const lost = world.start("main", "a")
    const expected = far.outbox.inbound.cursorOf(caller.outbox.address)
    const to = caller.outbox.outbound.get(far.outbox.address)?.last ?? expected
    const delayed = world.start("main", "b")
    caller.change({ _tag: "Probe", group: far.name, tokens: [lost, delayed].map(tokenOf) })
    far.change({ _tag: "Reset", from: caller.outbox.address, expected, to })
    world.isLost = () => false
    world.advance(5000)
    expect([world.result(lost), world.result(delayed)]).toEqual(["ReplyLost", undefined])
    expect([far.texts("x"), far.outbox.deadLetterCount]).toEqual([["b"], 0])
  })

  it.each([
    [5, "yes"],
    [6, "unknown"],
  ])("tells a run of rules %d that the effect of a lost call is %s", (rules, tookEffect) => {
    const world = new FlowWorld({
      *main(context) {
        try {
          return yield* farNote(context, "a")
        } catch (error) {
          return Object(error).tookEffect
        }
      },
    })
    const { near: caller, far } = world
    world.useRules(rules)
    world.isLost = () => true
    const id = world.start()
    const expected = far.outbox.inbound.cursorOf(caller.outbox.address)
    const to = caller.outbox.outbound.get(far.outbox.address)?.last ?? expected
    caller.change({ _tag: "Probe", group: far.name, tokens: [tokenOf(id)] })
    far.change({ _tag: "Reset", from: caller.outbox.address, expected, to })
    world.isLost = () => false
    world.advance(5000)
    expect(world.result(id)).toBe(tookEffect)
  })

  it("leaves a step alone while its child run is open", () => {
    const world = new FlowWorld({
      main: (context) => codeOf(near(context, 'x").(').go("child", null)),
      child,
    })
    const id = world.start()
    world.near.change({ _tag: "Probe", group: world.near.name, tokens: [tokenOf(id)] })
    world.attempt('child x").(').end()
    expect(world.result(id)).toBe(undefined)
  })
})
