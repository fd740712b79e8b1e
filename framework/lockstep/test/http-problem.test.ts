import { Command, httpProblemOf, Replicated } from "lockstep"
import { createInMemoryClient } from "lockstep/testing"
import { expect, it } from "vitest"

@Replicated({ name: "Account" })
class Account {
  @Command()
  pay(): void {}
}

it.each([
  [{ idempotencyKey: "k" }, "Repeat the request with the same Idempotency-Key"],
  [{}, "a repeated request could execute it twice"],
])("an unknown outcome advises a repetition only if the command had a key (%o)", async (options, advice) => {
  const client = createInMemoryClient([Account], { isUndecided: () => true })
  const problem = await client.actor(Account, "ada", options).pay().catch(httpProblemOf)
  expect(problem).toMatchObject({ tookEffect: "unknown", detail: expect.stringContaining(advice) })
})
