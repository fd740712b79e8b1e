import { Command, Replicated } from "@lockstep/actor"
import { expect, it } from "vitest"
import { Tallies } from "./tallies.ts"
import { mode, Tally } from "../../tally.ts"

const fail = (): never => {
  throw new Error("a mistake")
}

@Replicated({ name: "Tally", version: 2, mode, migrations: { 1: fail } })
class Mistaken extends Tally {}

const same = <State>(state: State): State => state

/** The wrong fix: a different migration under the same version. */
@Replicated({ name: "Tally", version: 2, mode, migrations: { 1: same } })
class Replaced extends Tally {}

@Replicated({ name: "Tally", version: 3, mode, migrations: { 1: same, 2: same } })
class Corrected extends Tally {
  @Command()
  override add(amount: number): string {
    return super.add(amount)
  }
}

/** Returns a group whose migration has failed and caused a call to be refused. */
function frozen(): Tallies {
  const fleet = new Tallies(mode, Tally)
  fleet.add(1)
  fleet.settle()
  fleet.state(1, 1)
  fleet.state(2, 2)
  fleet.settle()
  for (const member of fleet.members) member.restart(Mistaken)
  fleet.settle()
  const refused = fleet.add(100)
  fleet.settle()
  expect(fleet.answers(refused)).toEqual(["r0: Refused", "r1: Refused", "r2: Refused"])
  return fleet
}

it("a call refused by a failed migration is never executed if a new version corrects the migration", () => {
  const fleet = frozen()
  fleet.state(3, 3)
  fleet.settle()
  for (const member of fleet.members) member.restart(Corrected)
  fleet.settle()
  const number = fleet.add(1)
  fleet.settle()
  expect(fleet.answers(number)).toEqual(["r0: 2", "r1: 2", "r2: 2"])
})

it("a call refused by a failed migration is executed on replay if the fix keeps the same version", () => {
  const fleet = frozen()
  for (const member of fleet.members) member.restart(Replaced)
  fleet.settle()
  const number = fleet.add(1)
  fleet.settle()
  expect(fleet.answers(number)).toEqual(["r0: 102", "r1: 102", "r2: 102"])
})
