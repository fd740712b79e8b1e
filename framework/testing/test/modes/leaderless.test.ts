import { Command, Query, Replicated } from "@lockstep/actor"
import { lastWriteWins, leaderless } from "@lockstep/replication"
import { generateScenario, simulate, type SimulateOptions } from "@lockstep/testing"
import { describe, expect, it } from "vitest"

const mode = leaderless({ n: 4, r: 2, w: 3, conflicts: lastWriteWins() })

@Replicated({ name: "Session", version: 1, mode })
class Session {
  user = ""

  @Command()
  login(user: string): void {
    this.user = user
  }

  @Query()
  who(): string {
    return this.user
  }
}

const commands: SimulateOptions<Session>["commands"] = [
  (session, random) => session.login(random.pick(["ann", "bob"])),
  (session) => session.who(),
]

describe("a leaderless class", { timeout: 60_000 }, () => {
  it("is simulated with its own n, r and w", () => {
    const invariants = { "somebody is logged in": ({ user }: Session) => user !== "" }
    expect(simulate(Session, { commands, invariants, seeds: 3 }).answered).toBeGreaterThan(75)
    expect(generateScenario(0, { mode: mode.kind, rules: mode.rules })).toMatchObject({
      setting: { n: 4, r: 2, w: 3, sloppy: false, conflicts: { kind: "last-write-wins" } },
    })
  })

  it("needs no query", () => {
    @Replicated({ name: "Visits", version: 1, mode })
    class Visits {
      count = 0

      @Command()
      visit(): number {
        return ++this.count
      }
    }
    expect(simulate(Visits, { commands: [(visits) => visits.visit()], seeds: 1 }).answered).toBeGreaterThan(
      10,
    )
  })

  it("fails with the name of the invariant that a command breaks", () => {
    const invariants = { "bob stays out": ({ user }: Session) => user !== "bob" }
    expect(() => simulate(Session, { commands, invariants, seeds: 1 })).toThrow(
      'bob stays out" does not hold: after login',
    )
  })
})
