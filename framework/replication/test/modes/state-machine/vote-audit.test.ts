import {
  ClientId,
  decodeVoteStatement,
  decodeVote,
  digest,
  encodeVoteStatement,
  encodeVote,
  Epoch,
  GroupName,
  Partition,
  ReplicaId,
  SessionId,
} from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { BatchVoteCollector } from "../../../src/modes/state-machine/batch-vote-collector.ts"
import type { ReceivedVote } from "../../../src/modes/state-machine/vote-inbox.ts"
import { DecidedVoteAuditor } from "../../../src/modes/state-machine/vote-audit.ts"

const replicas = ["r0", "r1", "r2"].map(ReplicaId)
const [r0, r1, r2] = replicas as [ReplicaId, ReplicaId, ReplicaId] // three names above

/** Returns a freshly decoded vote. */
function vote(replica: ReplicaId, outcomes: string, number = 1): ReceivedVote {
  const bytes = Buffer.from(outcomes)
  const statement = encodeVoteStatement({
    group: GroupName("g"),
    epoch: Epoch(1),
    partition: Partition(0),
    seq: 7,
    chain: digest("chain"),
    client: ClientId("c"),
    session: SessionId(1),
    number,
    count: 1,
    outcomes: digest(bytes),
  })
  const [message] = encodeVote(replica, statement, bytes)
  const read = decodeVote(message ?? bytes)
  return { vote: read, statement: decodeVoteStatement(read.statement) }
}

describe("a late vote", () => {
  it.each([
    ["matches the decision if its outcomes are equal", "right", true],
    ["dissents if its outcomes differ", "wrong", false],
  ] as const)("%s", (_, says, isMatch) => {
    const ballot = new BatchVoteCollector({ needed: 2, replicas, count: 1 })
    for (const replica of [r0, r1]) ballot.add(vote(replica, "right"))
    const audit = new DecidedVoteAuditor()
    audit.decided({ number: 1, ballot }, ballot.decision, 0)
    const told = audit.late(vote(r2, says))
    expect(told[0]).toMatchObject({ _tag: "Late", replica: r2, seq: 7, isMatch })
    expect(told.length).toBe(isMatch ? 1 : 2)
    expect(audit.counts.dissents.size).toBe(isMatch ? 0 : 1)
  })

  it("is not awaited once the retained decisions exceed a byte limit", () => {
    const large = "x".repeat(500_000)
    const audit = new DecidedVoteAuditor()
    for (let number = 0; number < 100; number++) {
      const ballot = new BatchVoteCollector({ needed: 2, replicas, count: 1 })
      for (const replica of [r0, r1]) ballot.add(vote(replica, large, number))
      audit.decided({ number, ballot }, ballot.decision, 0)
    }
    expect([0, 50, 99].map((number) => audit.late(vote(r2, large, number)).length)).toEqual([0, 0, 1])
  })
})
