import { Command, defineActor, DefinitionError, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { checkLinearizability, classModel, type Operation } from "../../src/index.ts"

@Replicated({ name: "model/Counter", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
class Counter {
  value = 0

  @Command()
  add(amount: number): number {
    return (this.value += amount)
  }
}

function twoAdditions(secondResult: number): ReadonlyArray<Operation> {
  return [
    { client: "c1", key: "a", call: 0, return: 1, input: ["add", 2], output: { returned: 2 } },
    { client: "c2", key: "a", call: 2, return: 3, input: ["add", 3], output: { returned: secondResult } },
  ]
}

describe("classModel", () => {
  it.each([
    ["a decorated class", Counter],
    ["a definition", defineActor(Counter)],
  ])("accepts only the results that %s returns sequentially", (_, source) => {
    const model = classModel(source)
    expect(checkLinearizability(twoAdditions(5), model)._tag).toBe("Linearizable")
    expect(checkLinearizability(twoAdditions(3), model)._tag).toBe("NotLinearizable")
  })

  it("rejects a class without @Replicated", () => {
    class Plain {
      value = 0
    }
    expect(() => classModel(Plain)).toThrow(DefinitionError)
  })
})
