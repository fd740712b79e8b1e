// oxlint-disable typescript/unbound-method -- these tests show that the methods are bound
import { type ActorContext, Query, Replicated } from "lockstep"
import { createInMemoryClient, createTestContext } from "lockstep/testing"
import { expect, it } from "vitest"
import { FOUR_MODES } from "./modes.ts"

class Reader {
  @Query()
  read({ uuid, log, ...rest }: ActorContext): ReadonlyArray<unknown> {
    log.debug("read")
    return [uuid().length, rest.key, rest.now > 0, rest.random() < 1]
  }
}

it.each(FOUR_MODES)("the context of a %s class can be taken apart", async (_name, mode) => {
  @Replicated({ name: "Reader", version: 1, mode })
  class Hosted extends Reader {}
  await using client = createInMemoryClient([Hosted])
  expect(await client.actor(Hosted, "ada").read()).toEqual([36, "ada", true, true])
})

it("a test context can be taken apart", () => {
  const context = createTestContext({ now: 0 })
  const { emit, advance } = context
  advance(1)
  emit(new Reader().read({ ...context, key: "ada" }))
  expect(context.events).toEqual([[36, "ada", true, true]])
})
