import { classUnder, Command, defineActor, Replicated } from "@lockstep/actor"
import { ByteWriter, decodeOutcomes, encode, SEMANTICS_VERSION, sliceOf } from "@lockstep/core"
import { expect, it } from "vitest"
import { Refusal } from "../src/admission.ts"
import { mode, returned, Stage } from "./stage.ts"

@Replicated({ name: "Tally", version: 1, mode })
class Tally {
  sum = 0

  @Command()
  add(amount: number): number {
    return (this.sum += amount)
  }
}

it("an old entry sees the old default of an option, unless the class has set it", () => {
  const byDefault = { ...defineActor(Tally), onError: "rollback" } as const
  const declared = { ...byDefault, declared: { onError: "rollback" } } as const
  const versions = [2, 3, 4, 5, SEMANTICS_VERSION]
  const seen = (definition: typeof byDefault) => versions.map((one) => classUnder(one, definition).onError)
  expect(seen(byDefault)).toEqual(["keep", "keep", "keep", "keep", "rollback"])
  expect(seen(declared)).toEqual(versions.map(() => "rollback"))
})

it("rules 5 repeat a keyed outcome in the wrong partition only for a client that cannot follow `Moved`", () => {
  const [stage, args] = [new Stage("guarded", Tally), encode({ args: [7], key: "k" })]
  stage.semantics = 5
  stage.send(Tally, "a", "add", args)
  const target = stage.actors.find("Tally", "add", 5)
  if (typeof target === "string") throw new Error(target)
  const outcomes = ["crqh00_0", "crqhm0_0"].flatMap((caller) => {
    const [writer, position] = [
      new ByteWriter(),
      { log: "log", seq: 2, index: 0, nowMs: 0, session: 1, number: 2 },
    ]
    const command = { key: "a", ...sliceOf(args) }
    stage.actors.refuse(writer, new Refusal("Moved", "2"), target, command, { ...position, caller })
    return decodeOutcomes(writer.take(), 1)
  })
  expect(outcomes).toEqual([returned(7), { _tag: "Refused", reason: "Moved", detail: "2" }])
})
