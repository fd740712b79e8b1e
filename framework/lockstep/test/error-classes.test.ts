import * as Effect from "effect/Effect"
import { ActorError, Command, Replicated, stateMachine, Workflow, type WorkflowContext } from "lockstep"
import { Lockstep } from "lockstep/effect"
import { createInMemoryClient } from "lockstep/testing"
import { expect, expectTypeOf, it } from "vitest"

/** Its code looks like the name of an exception. */
class FundsError extends ActorError<"FundsError", { balance: number }> {
  static readonly code = "FundsError"

  constructor(balance: number) {
    super(FundsError.code, { balance })
  }
}

@Replicated({
  name: "Purse",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "crash" }),
  messaging: true,
})
class Purse {
  @Command()
  withdraw(): number {
    throw new FundsError(3)
  }

  @Command()
  crash(): void {
    throw Object.assign(new Error("a bug"), { name: FundsError.code })
  }

  @Workflow()
  *buy(context: WorkflowContext) {
    try {
      yield* context.actor(Purse, "other").withdraw()
    } catch (error) {
      if (error instanceof FundsError) throw new FundsError(error.data.balance + 1)
    }
  }
}

it("callers and workflows recognise an error by its class, and no exception of the same name", async () => {
  await using client = createInMemoryClient([Purse])
  const purse = client.actor(Purse, "a")
  await expect(purse.withdraw()).rejects.toBeInstanceOf(FundsError)
  await expect(purse.crash()).rejects.not.toBeInstanceOf(FundsError)
  const error: unknown = await (await purse.buy()).result().catch((cause: unknown) => cause)
  expect(error instanceof FundsError && error.data.balance).toBe(4)
})

it("an Effect catches an error by its class, with the type of its data", async () => {
  const program = Effect.gen(function* () {
    return yield* (yield* Lockstep).actor(Purse, "a").withdraw()
  }).pipe(
    Effect.catchIf(
      (error) => error instanceof FundsError,
      ({ data }) => Effect.succeed(data.balance),
    ),
    Effect.provide(Lockstep.layerTest([Purse])),
  )
  expectTypeOf<ActorError>().toExtend<Effect.Error<typeof program>>()
  expect(await Effect.runPromise(program)).toBe(3)
})
