import { Command, Replicated } from "@lockstep/actor"
import { crdt, multiMaster, PNCounter } from "@lockstep/replication"
import { simulate } from "@lockstep/testing"
import { expect, it } from "vitest"

@Replicated({ name: "Likes", version: 1, mode: multiMaster({ conflicts: crdt() }) })
class Likes {
  readonly count = new PNCounter()

  @Command()
  like(): void {
    this.count.add()
  }
}

it("names the invariant that a command of a multi-master class breaks", () => {
  const invariants = { "few like it": ({ count }: Likes) => count.value < 3 }
  expect(() => simulate(Likes, { commands: [(likes) => likes.like()], invariants, seeds: 1 })).toThrow(
    'few like it" does not hold: after like',
  )
})

it("finds no divergence in a correct class without a query", () => {
  expect(simulate(Likes, { commands: [(likes) => likes.like()], seeds: 2 }).answered).toBeGreaterThan(0)
})
