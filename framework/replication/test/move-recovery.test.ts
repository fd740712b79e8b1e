import { CORE_ENTRIES, digest, type Entry, Epoch, initialRoster, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import {
  CheckpointCertificateScanner,
  type MoveStep,
  nextMoveStep,
  primaryBackup,
  stateMachine,
} from "../src/index.ts"

const [a, b, c, d] = [ReplicaId("a"), ReplicaId("b"), ReplicaId("c"), ReplicaId("d")]
const roster = { epoch: Epoch(5), voters: [a, b, c], standbys: [d] }

describe("a replica that has missed several rosters", () => {
  const certifiedBy = (replicas: ReadonlyArray<ReplicaId>, since: number): ReadonlyArray<number> => {
    const quorum = { votes: 2, holders: 2 }
    const scanner = new CheckpointCertificateScanner({ from: 10, roster: initialRoster([a, b, d]), quorum })
    const checkpoint = { epoch: Epoch(3), seq: 10, chain: digest("c"), state: digest("s"), durable: true }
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
    const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
    const fit = { epoch: 5, applied: 9, durable: 0 }
    const steps = [false, true].map((hasOtherBuild) => {
      const unfit = { ...fit, obstacle: "is waiting", hasOtherBuild }
      const progress = new Map(running.map((replica) => [replica, replica === a ? unfit : fit]))
      return nextMoveStep([a, b, d], { mode, roster, since: 1, progress, earlier: progress })._tag
    })
    expect(steps).toEqual([step, "Wait"])
  },
)

it("keeps a working voter that has not recorded the latest roster, while one that stays recovers", () => {
  const mode = stateMachine({ faults: 1, faultModel: "byzantine" })
  const fit = { epoch: 5, applied: 9, durable: 0 }
  const progress = new Map(Object.entries({ b: fit, c: { ...fit, epoch: 4 }, d: fit }))
  expect(nextMoveStep([a, b, d], { mode, roster, since: 1, progress, earlier: progress })._tag).toBe("Wait")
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
    return nextMoveStep([a, b, d], { mode, roster, since: 1, progress, earlier: progress, lost })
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
