import {
  type Batch,
  ByteWriter,
  ClientId,
  digest,
  encodeVoteStatement,
  encodeVote,
  initialRoster,
  GroupName,
  Partition,
  ReplicaId,
  SessionId,
  writeReturnedOutcome,
  encodeRefusedOutcome,
  type RefusalReason,
} from "@lockstep/core"
import { beforeEach, expect, it } from "vitest"
import { OutcomeComparator } from "../../../src/modes/state-machine/outcome-comparator.ts"

const roster = initialRoster(["r0", "r1", "r2"].map(ReplicaId))
const call = { client: ClientId("c"), session: SessionId(1), number: 0 }
let comparison: OutcomeComparator
beforeEach(() => void (comparison = new OutcomeComparator({ partition: Partition(0), roster }, 2)))
const found = () => comparison.methods.get("Counter.add")

function answerOf(seq: number, values: ReadonlyArray<number>) {
  const writer = new ByteWriter(64)
  for (const value of values) writeReturnedOutcome(writer, value)
  return { ...call, seq, chain: digest(""), count: values.length, outcomes: writer.take() }
}

function execute(seq: number, values: ReadonlyArray<number>, entryBytes = 0): void {
  const commands = values.map((_, index) => ({ method: 0, key: `k${index}` }))
  const batch = { ...call, methods: [{ type: "Counter", member: "add" }], commands } as unknown as Batch // only these fields are read
  comparison.executed(batch, answerOf(seq, values), entryBytes)
}

function vote(
  replica: string,
  seq: number,
  values: ReadonlyArray<number>,
  { from = replica, partition = 0 } = {},
): void {
  const { outcomes, ...answer } = answerOf(seq, values)
  const place = { group: GroupName("bank"), epoch: roster.epoch, partition: Partition(partition) }
  const statement = encodeVoteStatement({ ...answer, ...place, outcomes: digest(outcomes) })
  for (const bytes of encodeVote(ReplicaId(replica), statement, outcomes)) comparison.handleVote(from, bytes)
}

it("reports the earliest differing call, for any order of votes and results", () => {
  execute(5, [1, 7])
  for (const replica of roster.voters) vote(replica, 6, [3])
  execute(6, [4])
  for (const replica of roster.voters) vote(replica, 5, [1, 2])
  const first = { seq: 5, key: "k1", voted: { value: 2 }, own: { value: 7 } }
  expect(found()).toMatchObject({ compared: 3, differing: 2, first })
})

it("accepts only f+1 matching votes from voters of its partition", () => {
  execute(5, [1])
  vote("r0", 5, [9])
  vote("r1", 5, [9], { from: "r0" })
  vote("r1", 5, [9], { partition: 1 })
  vote("r9", 5, [9])
  comparison.handleVote("r1", Buffer.from("garbage"))
  expect(found()).toBeUndefined()
  for (const replica of ["r1", "r2"]) vote(replica, 5, [1])
  expect(found()).toEqual({ compared: 1, differing: 0 })
})

it.each<[RefusalReason, number]>([
  ["StateUnsupported", 0],
  ["InvalidArgument", 1],
])("counts another text of %s as %i differences", (reason, differing) => {
  const batch = { methods: [{ type: "Counter", member: "add" }], commands: [{ method: 0, key: "k" }] }
  const own = { ...answerOf(5, [1]), outcomes: encodeRefusedOutcome(reason, "erased: a hole") }
  comparison.compare(batch as unknown as Batch, own, encodeRefusedOutcome(reason, "a hole"))
  expect(found()).toMatchObject({ compared: 1, differing })
})

it("drops the oldest results if no votes arrive", () => {
  for (let seq = 1; seq <= 200; seq++) execute(seq, [1], 1024 ** 2)
  for (let seq = 200; seq >= 1; seq--) for (const replica of roster.voters) vote(replica, seq, [1])
  expect(found()?.compared).toBe(63)
})
