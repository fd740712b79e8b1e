import type { Effect } from "effect"
import {
  type ActorClient,
  type ActorContext,
  type Client,
  Command,
  type RunHandle,
  type Steps,
  Workflow,
  type WorkflowContext,
} from "lockstep"
import type { CallError, EffectActorClient, EffectRunHandle } from "lockstep/effect"
import { expect, expectTypeOf, it } from "vitest"
import { z } from "zod"

// Type tests, checked by the compiler (tsconfig.test.json). The workflows are never run.

class Order {
  address: string | undefined

  @Command()
  charge(cents: number, context: ActorContext): number {
    return cents + context.now
  }

  @Workflow()
  *label(context: WorkflowContext): Steps<string> {
    return yield* context.until(() => this.address)
  }

  @Workflow({ args: [z.number()] })
  *checkout(cents: number, context: WorkflowContext) {
    const order = context.actor(Order, context.key)
    const both = yield* context.all([order.charge(cents), order.label()])
    const first = yield* context.race([context.run("mail", async () => cents > 0), context.sleep(1)])
    // @ts-expect-error: the amount is a number
    yield* order.charge("1")
    // @ts-expect-error: a promise is no step
    yield* context.all([Promise.resolve(1)])
    return { both, first }
  }

  // @ts-expect-error: the schema does not match the parameter
  @Workflow({ args: [z.string()] })
  *pause(ms: number, context: WorkflowContext) {
    yield* context.sleep(ms)
  }
}

type Checkout = { both: [number, string]; first: boolean | void }

it("a workflow's call has no context, and gives a handle with the generator's result", () => {
  const promised = (order: ActorClient<Order>, client: Client): void => {
    expectTypeOf(order.checkout(1)).toEqualTypeOf<Promise<RunHandle<Checkout>>>()
    expectTypeOf(order.label()).toEqualTypeOf<Promise<RunHandle<string>>>()
    expectTypeOf(order.pause(1)).toEqualTypeOf<Promise<RunHandle<void>>>()
    expectTypeOf(order.charge(1)).toEqualTypeOf<Promise<number>>()
    expectTypeOf(client.run<number>("")).toEqualTypeOf<RunHandle<number>>()
    // @ts-expect-error: the result is not known to be a number
    void (client.run("") satisfies RunHandle<number>)
    // @ts-expect-error: the amount is missing
    void order.checkout()
    // @ts-expect-error: callers pass no context
    void order.label({})
  }
  const effects = (order: EffectActorClient<Order>): void => {
    expectTypeOf(order.checkout(1)).toEqualTypeOf<Effect.Effect<EffectRunHandle<Checkout>, CallError>>()
    expectTypeOf(order.charge(1)).toEqualTypeOf<Effect.Effect<number, CallError>>()
  }
  expect([promised, effects, Order]).toHaveLength(3)
})
