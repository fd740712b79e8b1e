import { Command, defineActors, type ExecutionResult, Executor, Replicated } from "@lockstep/actor"
import { decodeOutcomes, encode } from "@lockstep/core"
import { expect, it } from "vitest"

const traits = { executes: "primary", decides: "primary", reads: ["linearizable"] } as const

@Replicated({ name: "Counter", version: 1, mode: { kind: "test", replicas: 1, traits } })
class Counter {
  count = 0

  @Command()
  add(): number {
    return ++this.count
  }
}

it.each([
  ["resumes a paused batch", true, { value: 2 }],
  ["postpones the rest of a paused batch that is no longer wanted", false, { reason: "Postponed" }],
])("an executor %s", async (_, isWanted, second) => {
  const pauses = [undefined, Promise.resolve()]
  const world = { clock: () => 0, random: () => 0, uuid: () => "", onUncaught() {} }
  const executor = new Executor({
    ...world,
    definitions: defineActors([Counter]),
    pause: () => pauses.shift(),
  })
  const add = { actor: 0, member: "add", args: encode([]), trace: undefined }
  const actors = [{ id: "a", type: "Counter", key: "a", row: undefined }]
  const batch = {
    token: 1,
    client: "crqhmv_1",
    session: 1,
    number: 0,
    room: 1000,
    actors,
    commands: [add, add],
  }
  const { outcomes } = await new Promise<ExecutionResult>((done) =>
    executor.run({ ...batch, kind: "command" }, done, () => isWanted),
  )
  expect(decodeOutcomes(outcomes, 2)).toMatchObject([{ value: 1 }, second])
})
