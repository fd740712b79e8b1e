import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { decodeContract, encodeContract, ReplicaContracts, stateMachine } from "../../src/index.ts"

/** A replica's contract reply: a state machine quorum, another mode, or none. */
type Reply = number | "leaderless" | "absent" | "silent"

function after(replies: ReadonlyArray<Reply>, founders = replies.length) {
  const stated = new ReplicaContracts(founders)
  const voters = replies.map((reply, index) => {
    const voter = ReplicaId(`r${index}`)
    const own =
      typeof reply === "number" ? { kind: "state-machine", quorum: reply } : { kind: reply, quorum: 1 }
    const classes = [{ name: "A", version: 1, methods: [], mode: { ...own, rules: {}, reads: [] } }]
    if (reply === "absent") stated.markAbsent(voter)
    else if (reply !== "silent") stated.state(voter, encodeContract({ format: 1, classes }))
    return voter
  })
  return { stated, voters }
}

describe("the number of votes that a call needs is correct", () => {
  it.each<[string, ReadonlyArray<Reply>, number, number?]>([
    ["nothing is known", ["silent", "silent", "silent"], 2],
    ["a liar answers first", [1, "silent", "silent"], 2],
    ["a liar answers, and another replica is down", [1, "absent", "silent"], 2],
    ["two of five lie", [1, 1, 3, "silent", "absent"], 3],
    ["a liar claims too many", [9, 2, 2], 2],
    ["a liar claims too many in a large group", [3, 2, 2, 2, "silent"], 2],
    ["a liar claims too many in a group that has shrunk", [3, 2, 2], 2, 5],
    ["a liar is one of two remaining voters", [1, 2], 2, 3],
    ["a crash group has a stalled replica", [1, 1, "silent"], 1],
    ["a crash group has one survivor", [1, "absent", "absent"], 1],
    ["a byzantine group has one survivor", [2, "absent", "absent"], 2],
    ["no replica states contracts", ["absent", "absent", "absent"], 1],
  ])("when %s", (_, replies, votes, founders) => {
    const { stated, voters } = after(replies, founders)
    expect([stated.votesFor("A", voters), stated.votesFor("added since", voters)]).toEqual([votes, votes])
  })
})

describe("a faulty replica", () => {
  it.each<Reply>([2, "silent", "absent"])("cannot get a client refused when the others are %s", (others) => {
    const { stated, voters } = after(["leaderless", others, others])
    const own = stateMachine({ faults: 1, faultModel: "byzantine" })
    expect(stated.agreedMode(own, voters)?.kind).toBe(others === 2 ? "state-machine" : undefined)
  })

  it.each(["", "null", '{"format":1}', '{"format":1,"classes":[{"name":"A"}]}'])(
    "that sends %j has no contract",
    (text) => {
      expect(decodeContract(Buffer.from(text))).toBeUndefined()
    },
  )
})
