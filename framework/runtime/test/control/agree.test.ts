import { describe, expect, it } from "vitest"
import { agree, agreeOnItems, groupEqual, mapAnswers } from "../../src/control/agree.ts"

function byReplica<Answer>(...answers: ReadonlyArray<Answer>): ReadonlyMap<string, Answer> {
  return new Map(answers.map((answer, index) => [`r${index}`, answer]))
}

describe("agree", () => {
  it("needs a quorum of equal answers, and ignores a lie that came first", () => {
    const answers = byReplica({ seq: 9 }, { seq: 1 }, { seq: 1 })
    expect(agree(answers, 2)).toEqual({ seq: 1 })
    expect(agree(answers, 3)).toBeUndefined()
  })

  it("tells an agreed null from no agreement", () => {
    expect(agree(byReplica(null, null), 2)).toBeNull()
  })

  it("compares by the caller's rule", () => {
    expect(agree(byReplica("a", "B", "b"), 2, (a, b) => a.toLowerCase() === b.toLowerCase())).toBe("B")
  })
})

it("groupEqual names the replicas behind each answer", () => {
  const sets = groupEqual(byReplica("x", "y", "x"))
  expect(sets.map(({ first, replicas }) => [first].concat([...replicas.keys()]))).toEqual([
    ["x", "r0", "r2"],
    ["y", "r1"],
  ])
})

it("agreeOnItems counts a replica once, however often it lists an item", () => {
  const lists = byReplica(["lie", "lie", "a"], ["a", "b"], ["b"])
  const agreed = agreeOnItems(lists, 2, { itemsOf: (list) => list, keyOf: String })
  expect(agreed.map(({ first }) => first)).toEqual(["a", "b"])
})

it("mapAnswers leaves out the replicas that lack the part", () => {
  const answers = byReplica<{ seq?: number }>({}, { seq: 0 })
  expect([...mapAnswers(answers, ({ seq }) => seq)]).toEqual([["r1", 0]])
})
