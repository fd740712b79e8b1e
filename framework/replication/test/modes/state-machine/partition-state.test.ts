import { ActorTable, Command, defineActors, Replicated } from "@lockstep/actor"
import {
  CORE_ENTRIES,
  digest,
  Epoch,
  InvariantViolated,
  OPERATOR_SOURCE,
  ReplicaId,
  schemaWithRateLimits,
} from "@lockstep/core"
import { encodeCompactionRequest, LogCursor, stateMachine } from "@lockstep/replication"
import { describe, expect, it } from "vitest"
import { BuildCutover } from "../../../src/modes/state-machine/build-cutover.ts"
import { CheckpointTracker } from "../../../src/modes/state-machine/checkpoint-tracker.ts"
import { PartitionState } from "../../../src/modes/state-machine/partition-state.ts"
import { Tallies } from "./tallies.ts"

const mode = stateMachine({ faults: 1, faultModel: "byzantine" })

@Replicated({ name: "Tally", version: 1, mode })
class Tally {
  sum = 0

  @Command()
  add(amount: number): number {
    return (this.sum += amount)
  }
}

/** Returns the copy of a partition's state that the upgrade gate keeps. */
function shadowOf(group: Tallies) {
  const definitions = defineActors([Tally])
  const options = {
    ...group.membership,
    replica: ReplicaId("gate"),
    definitions,
    determinism: "guarded",
  } as const
  const cursor = new LogCursor(options)
  const setup = { actors: new ActorTable(options), cursor, votes: 2, keepsCopies: true }
  return {
    options,
    cursor,
    state: new PartitionState(options, { ...setup, shadow: { semantics: undefined } }),
  }
}

describe("a partition's state", () => {
  it("is the same in the upgrade gate as in a replica, also after an operator's entries", () => {
    const group = new Tallies(mode, Tally)
    const schema = { number: 1, versions: new Map([["Tally", 1]]) }
    const limits = { partitions: 1, limits: [{ caller: "shop", perSecond: 5, burst: 5 }] }
    const roster = { epoch: Epoch(2), voters: group.names, standbys: [ReplicaId("r3")] }
    group.add(1)
    group.put(CORE_ENTRIES.encode("Upgrade", schema), OPERATOR_SOURCE)
    group.put(CORE_ENTRIES.encode("Upgrade", schemaWithRateLimits(schema, limits)), OPERATOR_SOURCE)
    group.put(encodeCompactionRequest(group.log.entries.length), OPERATOR_SOURCE)
    group.put(CORE_ENTRIES.encode("Reconfiguration", { roster }), OPERATOR_SOURCE)
    group.add(2)
    group.settle()
    const { cursor, state } = shadowOf(group)
    const results = group.log.entries.map(
      (entry) => (cursor.follow(entry), state.apply(entry, true, []).result._tag),
    )
    const { status } = group.replica(ReplicaId("r0"))
    expect(results).toEqual(expect.arrayContaining(["RateLimitsSet", "Compacted", "Reconfigured"]))
    expect(results).not.toContain("Rejected")
    expect([state.actors.digest(), state.schema.schema, state.voter.roster]).toEqual([
      status.stateDigest(),
      schema,
      roster,
    ])
    expect(state.execution.limiter.status()).toEqual(status.rateLimits?.())
  })

  it("crashes rather than apply an entry twice, or skip one", () => {
    const group = new Tallies(mode, Tally)
    group.add(1)
    group.add(2)
    const [first, second, third] = group.log.entries
    const { cursor, state } = shadowOf(group)
    if (!first || !second || !third) throw new Error("the log has three entries")
    cursor.follow(first)
    state.apply(first, true, [])
    expect(() => state.apply(first, true, [])).toThrow(InvariantViolated)
    for (const entry of [second, third]) cursor.follow(entry)
    expect(() => state.apply(third, true, [])).toThrow(InvariantViolated)
  })
})

describe("a checkpoint tracker crashes rather than", () => {
  function checkpointedAt(seq: number) {
    const { options, cursor, state } = shadowOf(new Tallies(mode, Tally))
    const policy = { votes: 2, holders: 2, coding: undefined }
    const tracker = new CheckpointTracker({ ...options, checkpointEveryBatches: 10 }, policy, state)
    cursor.restore({ ...cursor.position, seq })
    const [taken] = tracker.takeNow(false)
    if (taken === undefined) throw new Error("no checkpoint was taken")
    return { tracker, cursor, taken }
  }

  it("take a checkpoint before its last one", () => {
    const { tracker, cursor } = checkpointedAt(5)
    expect(tracker.takeNow(false)).toHaveLength(1)
    cursor.restore({ ...cursor.position, seq: 4 })
    expect(() => tracker.takeNow(false)).toThrow(InvariantViolated)
  })

  it("restore a checkpoint over its own", () => {
    const { tracker, taken } = checkpointedAt(5)
    expect(() => tracker.restore({ header: taken.header, rows: [] })).toThrow(InvariantViolated)
  })
})

function buildOf(name: string) {
  return { digest: digest(name), code: digest(name), classes: new Map(), parts: new Map() }
}

describe("a cutover crashes rather than", () => {
  /** The replica runs the build "own", and has read that all voters run `active`. */
  function cutoverTo(active: string) {
    const { options, state } = shadowOf(new Tallies(mode, Tally))
    const { roster } = options
    const cutover = new BuildCutover(
      { ...options, build: buildOf("own"), semantics: 3 },
      { votes: 2, roster, keepsCopies: true },
    )
    const announcement = { build: buildOf(active), isLeaving: false, isConfirmed: true }
    for (const [seen, replica] of roster.voters.entries())
      cutover.read(
        { seq: seen + 1, timeNs: 1n },
        { _tag: "BuildAnnouncement", replica, seen, ...announcement },
      )
    return { cutover, header: { ...state.header, root: digest("") } }
  }

  it("restore a checkpoint over the build that the log has named", () => {
    const { cutover, header } = cutoverTo("own")
    expect(() => cutover.restore(header)).toThrow(InvariantViolated)
  })

  it("accept a checkpoint of entries that the replica has not executed", () => {
    cutoverTo("own").cutover.checkpointed()
    expect(() => cutoverTo("other").cutover.checkpointed()).toThrow(InvariantViolated)
  })
})
