import { expect, it } from "vitest"
import { Tallies } from "./tallies.ts"
import { mode, sharded, Tally, TallyOfTenths } from "../../tally.ts"

it.each([
  ["copies", mode],
  ["shards", sharded],
])(
  "a replica started with a later build on an empty disk recovers with the correct build: %s",
  (_name, of) => {
    const group = new Tallies(of, Tally)
    group.add(1)
    group.settle()
    const member = group.member(2)
    member.lose()
    member.restart(TallyOfTenths)
    group.settle()
    member.restart(Tally)
    for (let i = 0; i < 5; i++) group.add(1)
    const number = group.add(1)
    group.settle()
    for (const each of group.members) group.inquire(each, number)
    expect(new Set(group.answers(number))).toEqual(new Set(["r0: 7", "r1: 7", "r2: 7"]))
  },
)
