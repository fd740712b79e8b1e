import { type Attestation, digest, Epoch, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { CheckpointAttestationTally } from "../../../src/modes/state-machine/attestation-tally.ts"

const [r0, r1, r2, r3] = ["r0", "r1", "r2", "r3"].map(ReplicaId) as [
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
] // four names above

function attestation(replica: ReplicaId, state: string, seq = 10): Attestation {
  return {
    _tag: "Attestation",
    replica,
    epoch: Epoch(1),
    seq,
    chain: digest("chain"),
    state: digest(state),
    durable: true,
  }
}

describe("an attestation tally", () => {
  it("names the voters whose copy of a stable checkpoint is missing, wrong or not on disk", () => {
    const tally = new CheckpointAttestationTally({ votes: 1, holders: 4 }, [r0, r1, r2, r3])
    expect(tally.awaited).toEqual([])
    tally.add(attestation(r0, "right"))
    tally.add(attestation(r1, "wrong"))
    tally.add({ ...attestation(r2, "right"), durable: false })
    expect(tally.awaited).toEqual([r1, r2, r3])
    tally.adopt([r0, r1, r2])
    expect(tally.awaited).toEqual([])
  })

  it("reports a dispute once all voters differ, until a quorum agrees at a later position", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (const replica of [r0, r1, r2]) {
      expect(tally.disputed).toBeUndefined()
      tally.add(attestation(replica, replica))
    }
    expect(tally.disputed).toBe(10)
    for (const replica of [r0, r1, r2])
      tally.add(attestation(replica, replica === r0 ? "wrong" : "right", 20))
    expect(tally.disputed).toBeUndefined()
  })

  it("marks a checkpoint stable on f+1 matching attestations, ignoring non-voters", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    tally.add(attestation(r0, "right"))
    tally.add(attestation(r3, "right"))
    expect(tally.stable).toBeUndefined()
    tally.add(attestation(r1, "right"))
    expect(tally.stable).toMatchObject({ seq: 10, state: digest("right") })
    expect(tally.durable?.seq).toBe(10)
  })

  it("lets an upgrade's temporary voter vouch for a checkpoint, but does not rely on its disk", () => {
    const surge = ReplicaId("surge")
    const durableAmong = (voters: ReadonlyArray<ReplicaId>, countsSurge = false) => {
      const tally = new CheckpointAttestationTally({ votes: 2, holders: 2, countsSurge }, voters)
      for (const replica of [r0, surge]) tally.add(attestation(replica, "right"))
      expect(tally.stable?.seq).toBe(10)
      return tally.durable?.seq
    }
    expect(durableAmong([r0, r1, r2, surge])).toBeUndefined()
    expect(durableAmong([r0, r1, r2, surge], true)).toBe(10)
    expect(durableAmong([r0, r1, surge])).toBe(10) // an ordinary replica that has this name
  })

  it("counts the latest attestation of a voter that has lagged by many checkpoints", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (const replica of [r0, r1])
      for (let seq = 1; seq <= 40; seq++) tally.add({ ...attestation(replica, "right", seq), durable: false })
    tally.add(attestation(r0, "right", 40))
    tally.add(attestation(r1, "right", 40))
    expect(tally.durable?.seq).toBe(40)
  })

  it("counts only a voter's first attestation for a position", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (const state of ["wrong", "right"]) tally.add(attestation(r2, state))
    tally.add(attestation(r0, "right"))
    expect(tally.stable).toBeUndefined()
  })

  it("does not combine attestations across rosters, so a removed faulty voter does not count", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    tally.add(attestation(r2, "wrong"))
    tally.adopt([r0, r1, r3])
    tally.add(attestation(r1, "wrong"))
    expect(tally.stable).toBeUndefined()
    tally.add(attestation(r0, "right"))
    tally.add(attestation(r3, "right"))
    expect(tally.stable?.state).toBe(digest("right"))
  })

  it("keeps a checkpoint certified after a roster change, and takes new attestations for it", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 3 }, [r0, r1, r2])
    tally.add(attestation(r0, "right"))
    tally.add(attestation(r1, "right"))
    tally.adopt([r0, r1, r3])
    expect(tally.stable?.state).toBe(digest("right"))
    expect(tally.attested(10, r0)).toBeUndefined()
    for (const voter of [r0, r1, r3]) tally.add(attestation(voter, "right"))
    expect(tally.durable?.seq).toBe(10)
  })

  it("still counts correct voters while a faulty one attests invented positions", () => {
    const tally = new CheckpointAttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (let seq = 10; seq < 100; seq += 10) {
      tally.add(attestation(r0, "right", seq))
      for (let i = 0; i < 16; i++) tally.add(attestation(r2, "right", 1_000_000 + seq * 100 + i))
      tally.add(attestation(r1, "right", seq))
    }
    expect(tally.stable?.seq).toBe(90)
  })
})
