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

/** What must not be done: the same version, with another migration. */
@Replicated({ name: "Tally", version: 2, mode, migrations: { 1: same } })
class Replaced extends Tally {}

@Replicated({ name: "Tally", version: 3, mode, migrations: { 1: same, 2: same } })
class Corrected extends Tally {
  @Command()
  override add(amount: number): string {
    return super.add(amount)
  }
}

/** A group whose migration fails, and a call that was refused for it. */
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

it("what was refused for a failed migration is never executed, where the next version corrects it", () => {
  const fleet = frozen()
  fleet.state(3, 3)
  fleet.settle()
  for (const member of fleet.members) member.restart(Corrected)
  fleet.settle()
  const number = fleet.add(1)
  fleet.settle()
  expect(fleet.answers(number)).toEqual(["r0: 2", "r1: 2", "r2: 2"])
})

it("so its message advises that, and not another build of the same version, which executes what was refused", () => {
  const fleet = frozen()
  for (const member of fleet.members) member.restart(Replaced)
  fleet.settle()
  const number = fleet.add(1)
  fleet.settle()
  expect(fleet.answers(number)).toEqual(["r0: 102", "r1: 102", "r2: 102"])
})
