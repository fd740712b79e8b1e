import { type ActorContext, Command, defineActor, defineActors, Query, Replicated } from "@lockstep/actor"
import { stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { partitionModel } from "../../src/checkers/class-model.ts"
import type { Operation } from "../../src/checkers/history.ts"
import { serializabilityCheckerFor } from "../../src/workloads/workload.ts"

@Replicated({ name: "test/Jar", version: 1, mode: stateMachine({ faults: 1, faultModel: "crash" }) })
class Jar {
  coins = 1

  @Command()
  add(): void {
    this.coins++
  }

  @Command({ transaction: "group" })
  give(to: string, context: ActorContext): void {
    this.coins--
    context.call(Jar, to).add()
  }

  @Query()
  count(): number {
    return this.coins
  }
}

describe("the check of strict serializability", () => {
  const check = serializabilityCheckerFor(
    partitionModel(defineActor(Jar), defineActors([Jar]), () => undefined),
  )
  const give = {
    client: "c1",
    key: "a",
    call: 0,
    return: 9,
    input: ["give", "b"],
    output: { returned: undefined },
  }
  const count = (key: string, call: number, returned: number): Operation => {
    return { client: "c2", key, call, return: call + 1, input: ["count"], output: { returned } }
  }

  it.each([
    ["accepts reads on both sides of a transfer", [count("a", 1, 1), count("b", 3, 2)], "Linearizable"],
    ["rejects a read between its halves", [count("a", 1, 0), count("b", 3, 1)], "NotLinearizable"],
    ["rejects a callee's old state after its end", [count("b", 10, 1)], "NotLinearizable"],
  ])("%s", (_, reads, verdict) => {
    expect(check([give, ...reads], { stepsMax: 1000 })?._tag).toBe(verdict)
  })
})
