import {
  type ActorContext,
  Command,
  Query,
  Replicated,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "@lockstep/actor"
import { describe, expect, it } from "vitest"
import { z } from "zod"
import { mode } from "../messaging/agent.ts"
import { FlowWorld } from "./flow-world.ts"

const Payment = z.object({ cents: z.int(), atMs: z.number().default(() => Date.now()) })

class Deadline {
  readonly atMs: number

  constructor(atMs: number) {
    this.atMs = atMs
  }
}

const Future = z
  .object({ atMs: z.number().refine((atMs) => atMs > Date.now()) })
  .transform(({ atMs }) => new Deadline(atMs))

@Replicated({ name: "Far", version: 1, mode, group: "far", messaging: true })
class Till {
  cents = 0

  @Command({ args: [Payment] })
  pay({ cents }: z.input<typeof Payment>): number {
    return (this.cents += cents)
  }

  @Workflow({ args: [Payment] })
  *payLater({ cents }: z.input<typeof Payment>, context: WorkflowContext): Steps<number> {
    yield* context.sleep(10)
    return cents
  }
}

@Replicated({ name: "Flow", version: 1, mode, group: "near", messaging: true })
class Shop {
  seen: Array<boolean> = [];

  /** Pays each amount under one key, and returns the results, or the `tookEffect` of the errors. */
  @Workflow()
  *go(method: "pay" | "payLater", amounts: Array<number>, context: WorkflowContext): Steps<Array<unknown>> {
    const results: Array<unknown> = []
    for (const cents of amounts) {
      yield* context.sleep(1000)
      try {
        results.push(yield* context.actor(Till, "x", { idempotencyKey: "k" })[method]({ cents }))
      } catch (error) {
        results.push(Object(error).tookEffect)
      }
    }
    return results
  }

  @Workflow({ args: [Future] })
  *outlast(deadline: Deadline, context: WorkflowContext): Steps<boolean> {
    yield* context.sleep(5000)
    return deadline instanceof Deadline && deadline.atMs < context.now
  }

  @Command()
  remind(context: ActorContext): number {
    context.send(Shop, "a").note(new Deadline(context.now + 2000))
    return context.now
  }

  @Command({ args: [Future] })
  note(deadline: Deadline): void {
    this.seen.push(deadline instanceof Deadline)
  }

  @Command()
  set(value: number): number {
    return value
  }

  @Query()
  read(): ReadonlyArray<boolean> {
    return this.seen
  }
}

function worldUnder(rules: { readonly near: number; readonly far: number }): FlowWorld {
  const world = new FlowWorld({})
  for (const [group, actor, semantics] of [
    [world.near, Shop, rules.near],
    [world.far, Till, rules.far],
  ] as const)
    for (const replica of group.names) {
      const node = group.node(replica)
      node.options = { ...node.options, semantics }
      group.start(replica, { actors: [actor] })
    }
  world.run()
  return world
}

describe.each(["pay", "payLater"])("the keyed step %s, whose schema has the time as a default,", (method) => {
  it.each([
    ["is recognised by what the workflow has passed", { near: 6, far: 6 }, [5, 5, "unknown"]],
    ["reaches a receiver of Lockstep 0.3.0", { near: 6, far: 5 }, [5, "unknown", "unknown"]],
    ["stays as it was in an earlier run", { near: 5, far: 6 }, [5, "no", "no"]],
  ])("%s", (_, rules, results) => {
    const world = worldUnder(rules)
    const id = world.start(method, "a", [5, 5, 6])
    world.advance(6000, 500)
    expect(world.result(id)).toEqual(results)
  })
})

describe("an instance whose schema checks the clock", () => {
  it("is rebuilt for a run after its time has come", () => {
    const world = worldUnder({ near: 6, far: 6 })
    const atMs = Number(world.call("remind", "a")) + 2000
    const id = String(world.call("outlast", "a", { atMs }, [0]))
    world.advance(6000, 1000)
    expect(world.result(id)).toBe(true)
  })

  it.each([
    [6, [true]],
    [5, []],
  ])("under rules %d, gives its message's handler %o", (near, seen) => {
    const world = worldUnder({ near, far: 6 })
    world.call("remind", "a")
    expect(world.notes()).toEqual(seen)
  })
})
