import { Command, Query, Replicated } from "@lockstep/actor"
import { ActorError } from "@lockstep/core"
import { expect, it } from "vitest"
import { mode, Stage } from "./stage.ts"

/** Returns a value that is small in memory, but whose encoding doubles with each level. */
function doubled(levels: number): unknown {
  let value: unknown = 1
  for (let i = 0; i < levels; i++) value = [value, value]
  return value
}

@Replicated({ name: "test/Twins", version: 1, mode })
class Twins {
  @Query()
  give(levels: number): unknown {
    return doubled(levels)
  }

  @Query()
  refuse(levels: number): never {
    throw new ActorError("Twins", doubled(levels))
  }
}

it.each(["give", "refuse"])("stops encoding an outcome that is far over the size limit: %s", (member) => {
  const stage = new Stage("guarded", Twins)
  expect(stage.call(Twins, member, 10)).toMatchObject({ _tag: member === "give" ? "Returned" : "Threw" })
  expect(stage.call(Twins, member, 25)).toEqual({
    _tag: "Refused",
    reason: "ResultTooLarge",
    detail: expect.stringMatching(/its result of more than 4194304 bytes is over the limit of 1048576 bytes/),
  })
  expect(stage.call(Twins, member, 10)).toMatchObject({ _tag: member === "give" ? "Returned" : "Threw" })
})

@Replicated({ name: "test/Notes", version: 1, mode })
class Notes {
  notes = new Map<string, unknown>()

  @Command()
  add(text: string): number {
    return this.notes.set(text, () => text).size
  }
}

it("keeps the refusal for non-serializable state short, however large the state is", () => {
  const stage = new Stage("guarded", Notes)
  stage.noteChanges()
  stage.call(Notes, "add", "x".repeat(500_000))
  stage.takeChanges(1)
  const refused = stage.call(Notes, "add", "y")
  expect(refused).toMatchObject({ _tag: "Refused", reason: "StateUnsupported" })
  expect(JSON.stringify(refused).length).toBeLessThan(2000)
})
