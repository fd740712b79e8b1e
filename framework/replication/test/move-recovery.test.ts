import { CORE_ENTRIES, digest, type Entry, Epoch, initialRoster, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import {
  CheckpointCertificateScanner,
  type MoveProgress,
  type MoveStep,
  type MoveView,
  moveProgressOf,
  nextMoveStep,
  planUncleanElection,
  primaryBackup,
  stateMachine,
} from "../src/index.ts"
import { Cluster } from "./harness/cluster.ts"
import { sharded } from "./tally.ts"

const [a, b, c, d] = [ReplicaId("a"), ReplicaId("b"), ReplicaId("c"), ReplicaId("d")]
const roster = { epoch: Epoch(5), voters: [a, b, c], standbys: [d] }
const voting = stateMachine({ faults: 1, faultModel: "byzantine" })

function viewOf(
  answers: Iterable<readonly [string, MoveProgress]>,
  changes: Partial<MoveView> = {},
): MoveView {
  const progress = new Map(answers)
  const operator = { lost: [], delay: "short", requested: undefined, isTruncated: false } as const
  return {
    mode: voting,
    roster,
    since: 1,
    proposed: undefined,
    truncatedUpTo: 0,
    progress,
    earlier: progress,
    absent: new Set(),
    ...operator,
    ...changes,
  }
}

describe("a replica that has missed several rosters", () => {
  const certifiedBy = (
    replicas: ReadonlyArray<ReplicaId>,
    since: number,
    epoch = 3,
    known = initialRoster([a, b, d]),
  ): ReadonlyArray<number> => {
    const quorum = { votes: 2, holders: 2 }
    const scanner = new CheckpointCertificateScanner({ from: 10, roster: known, quorum })
    const checkpoint = { epoch: Epoch(epoch), seq: 10, chain: digest("c"), state: digest("s"), durable: true }
    const entryOf = (replica: ReplicaId, i: number): Entry => ({
      seq: 11 + i,
      timeNs: 0n,
      source: `replica.${replica}`,
      payload: CORE_ENTRIES.encode("Attestation", { ...checkpoint, replica }),
    })
    scanner.attached(10, roster, since)
    scanner.read(replicas.map(entryOf))
    return scanner.all.map(({ seq }) => seq)
  }

  it("finds a checkpoint that the current voters have certified under one of them", () => {
    expect(certifiedBy([a, b], 20)).toEqual([10])
  })

  it.for([4, 5, 6])("finds it also if the replica knows the roster of epoch %i", (epoch) => {
    expect(certifiedBy([a, b], 20, 3, { ...roster, epoch: Epoch(epoch) })).toEqual([10])
  })

  it("finds a checkpoint from before the repetition of the current roster's truncated entry", () => {
    expect([certifiedBy([a, b, d], 13, 5), certifiedBy([a, d, d], 13, 5)]).toEqual([[10], []])
  })

  it("counts neither a former voter, nor an earlier epoch after the current one has begun", () => {
    expect([certifiedBy([a, d], 20), certifiedBy([a, b], 12)]).toEqual([[], []])
  })
})

it.for([
  ["a dead voter", [a, b, d], "Reconfigure"],
  ["no working voter", [a, b, c, d], "Wait"],
] as const)(
  "swaps %s while one that stays recovers, and none while it runs another build",
  ([, running, step]) => {
    const fit = { epoch: 5, applied: 9, durable: 0 }
    const steps = [false, true].map((hasOtherBuild) => {
      const unfit = { ...fit, obstacle: "is waiting", hasOtherBuild }
      const progress = new Map(running.map((replica) => [replica, replica === a ? unfit : fit]))
      return nextMoveStep([a, b, d], viewOf(progress))._tag
    })
    expect(steps).toEqual([step, "Wait"])
  },
)

it("keeps the old voters' files while children may have to be derived from them", () => {
  const steps = [{ keepsChildren: true }, { hasOtherBuild: true }, {}].map((own) => {
    const answers = [a, b, c].map((voter) => [voter, { epoch: 5, applied: 9, durable: 9, ...own }] as const)
    return nextMoveStep([a, b, c], viewOf(answers))._tag
  })
  expect(steps).toEqual(["Wait", "Wait", "Reconfigure"])
})

it("swaps no voter while a quorum reports that children may have to be derived", () => {
  const fit = { epoch: 5, applied: 9, durable: 9 }
  const steps = [[a, d], [d]].map((keeping) => {
    const answers = [a, b, c, d].map(
      (one) => [one, { ...fit, keepsChildren: keeping.includes(one) }] as const,
    )
    return nextMoveStep([a, b, d], viewOf(answers))._tag
  })
  expect(steps).toEqual(["Wait", "Reconfigure"])
})

it("keeps a working voter that has not recorded the latest roster, while one that stays recovers", () => {
  const fit = { epoch: 5, applied: 9, durable: 0 }
  const progress = new Map(Object.entries({ b: fit, c: { ...fit, epoch: 4 }, d: fit }))
  expect(nextMoveStep([a, b, d], viewOf(progress))._tag).toBe("Wait")
})

describe("an erasure-coded move that waits for a shard", () => {
  const fit = { epoch: 5, applied: 9, durable: 0 }
  const stepWith = (answers: Record<string, MoveProgress>): MoveStep =>
    nextMoveStep([a, b, c], viewOf(Object.entries(answers), { mode: sharded }))
  const waitsFor = (obstacle: string) => ({
    _tag: "Wait",
    why: `too few voters have stored a checkpoint (it needs the shards of 3 voters, but ${obstacle})`,
  })

  it("names a voter that is down or has halted", () => {
    expect(stepWith({ a: fit, b: fit, d: fit })).toEqual(waitsFor("c does not respond"))
    expect(stepWith({ a: fit, b: { ...fit, obstacle: "has halted" }, c: fit })).toEqual(
      waitsFor("b has halted"),
    )
  })

  it("hears from the replicas whose shard they miss", () => {
    const cluster = new Cluster(sharded, { checkpointEveryBatches: 1 })
    cluster.client.issue("add", "a", 1)
    cluster.advance(2000, cluster.names.slice(0, 2))
    const awaited = () => moveProgressOf(cluster.replica(ReplicaId("r0")).status, 1).awaited
    expect(awaited()).toEqual(["r2"])
    cluster.advance(2000)
    expect(awaited()).toEqual([])
  })

  it("names a voter that claims to be well if a quorum misses its shard, and none that only it accuses", () => {
    const honest = { ...fit, awaited: [c] }
    expect(stepWith({ a: honest, b: honest, c: { ...fit, awaited: [a] } })).toEqual(
      waitsFor("c has stored no matching shard"),
    )
  })
})

describe("before a new replica joins", () => {
  const stepWith = (durable: ReadonlyArray<number>, changes: Partial<MoveView> = {}): MoveStep => {
    const answers = durable.map(
      (seq, i) => ["abc".charAt(i), { epoch: 5, applied: 90 + i, durable: seq }] as const,
    )
    return nextMoveStep([a, b, d], viewOf(answers, { roster: { ...roster, standbys: [] }, ...changes }))
  }

  it("the log is truncated at a new checkpoint, which more than one voter reports", () => {
    expect(stepWith([10, 10, 10])._tag).toBe("Checkpoint")
    expect(stepWith([10, 10, 80], { requested: 80 })._tag).toBe("Wait")
    expect(stepWith([10, 80, 1000], { requested: 80 })).toEqual({ _tag: "Truncate", below: 80 })
    expect(stepWith([10, 80, 80], { isTruncated: true })).toMatchObject({ roster: { standbys: [d] } })
  })

  it("a voter that lags keeps its entries", () => {
    expect(stepWith([10, 91, 91], { requested: 80 })).toEqual({ _tag: "Truncate", below: 90 })
  })

  it("the move waits for a busy voter's checkpoint, but not for an absent one's, nor beyond its deadline", () => {
    const waits: ReadonlyArray<Partial<MoveView>> = [{}, { absent: new Set([b, c]) }, { delay: "overdue" }]
    const steps = waits.map((changes) => stepWith([10], { requested: 80, ...changes })._tag)
    expect(steps).toEqual(["Wait", "Truncate", "Truncate"])
  })
})

describe("a proposed roster whose entry may be truncated", () => {
  const known = { ...roster, standbys: [] }
  const later = { ...roster, epoch: Epoch(6) }
  const stepWith = (...reports: ReadonlyArray<readonly [typeof roster, number]>): MoveStep => {
    const answers = reports.map(
      ([own, applied], i) =>
        ["abc".charAt(i), { epoch: own.epoch, roster: own, applied, durable: 0 }] as const,
    )
    return nextMoveStep([a, b, c], viewOf(answers, { roster: known, proposed: later, truncatedUpTo: 20 }))
  }

  it("is adopted if f+1 voters have it", () => {
    expect(stepWith([later, 20], [later, 20], [known, 20])).toMatchObject({ _tag: "Adopt", roster: later })
  })

  it("is dropped only if f+1 voters have read the truncated entries without it", () => {
    expect(stepWith([later, 20], [known, 20], [known, 20])._tag).toBe("Done")
  })

  it("is appended again otherwise", () => {
    for (const step of [stepWith([later, 20], [known, 20], [known, 19]), stepWith()])
      expect(step).toEqual({ _tag: "Reconfigure", roster: later })
  })
})

describe("an unclean election, after c was the last replica in sync", () => {
  const reportOf = (replica: ReplicaId, lastTerm: number, position: number, applied = 9) => {
    const offer = {
      candidate: { replica, incarnation: "i" },
      term: 4,
      after: 1,
      lastTerm,
      position,
      lossWindow: 0,
    }
    return [replica, { applied, term: { inSync: [c], leased: false, offer } }] as const
  }
  const [ofA, ofB, ofD] = [reportOf(a, 2, 50), reportOf(b, 3, 40), reportOf(d, 3, 30)]
  const planWith = (reports: ReadonlyArray<typeof ofA>, staying = [a, b, d]) =>
    planUncleanElection(new Map(reports), { roster, staying })

  it("elects the member with the latest record", () => {
    expect(planWith([ofA, ofB, ofD])).toMatchObject({ gone: [c], offer: { candidate: { replica: b } } })
  })

  it("waits for a member that stays, until it has read the log", () => {
    for (const reports of [
      [ofA, ofD],
      [ofA, reportOf(b, 3, 40, 8), ofD],
    ])
      expect(planWith(reports)).toMatchObject({ _tag: "Wait", awaited: [b] })
  })

  it("does not take place while the operator keeps c", () => {
    expect(planWith([ofA, ofB, ofD], [a, b, c, d])).toBeUndefined()
  })
})

describe("a move whose election waits for a silent replica", () => {
  const stepWith = (
    lost: ReadonlyArray<ReplicaId>,
    inSync: ReadonlyArray<ReplicaId>,
    inSyncMin = 1,
  ): MoveStep => {
    const answer = { epoch: 5, applied: 9, durable: 0, term: { inSync, leased: false } }
    const progress = new Map([a, b, d].map((replica) => [replica, answer]))
    const mode = primaryBackup({ replication: "synchronous", replicas: 3, inSyncMin })
    return nextMoveStep([a, b, d], viewOf(progress, { mode, lost, delay: "long" }))
  }

  it("names the replica, and keeps its data", () => {
    expect(stepWith([], [a, b, c])).toEqual({ _tag: "Wait", why: expect.stringMatching(/wait for c$/) })
  })

  it("gives up a lost replica, and no other that is in sync", () => {
    expect(stepWith([c], [a, c, d])).toMatchObject({ roster: { voters: [a, b, d], standbys: [c] } })
  })

  it("keeps a quorum of voters", () => {
    expect(stepWith([c], [a, b, c], 3)).toMatchObject({ roster: { voters: [a, b, d] } })
  })

  it("never gives up the last copy", () => {
    expect(stepWith([c], [c])._tag).toBe("Wait")
  })
})
