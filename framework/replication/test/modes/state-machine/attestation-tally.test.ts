import { type Attestation, digest, Epoch, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { AttestationTally } from "../../../src/modes/state-machine/attestation-tally.ts"

const [r0, r1, r2, r3] = ["r0", "r1", "r2", "r3"].map(ReplicaId) as [
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
] // four names above

function word(replica: ReplicaId, state: string, seq = 10): Attestation {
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
  it("marks a checkpoint stable on f+1 matching attestations, ignoring non-voters", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    stability.add(word(r0, "right"))
    stability.add(word(r3, "right"))
    expect(stability.stable).toBeUndefined()
    stability.add(word(r1, "right"))
    expect(stability.stable).toMatchObject({ seq: 10, state: digest("right") })
    expect(stability.durable?.seq).toBe(10)
  })

  it("counts only a voter's first attestation for a position", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (const state of ["wrong", "right"]) stability.add(word(r2, state))
    stability.add(word(r0, "right"))
    expect(stability.stable).toBeUndefined()
  })

  it("does not combine attestations across rosters, so a removed faulty voter does not count", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    stability.add(word(r2, "wrong"))
    stability.adopt([r0, r1, r3])
    stability.add(word(r1, "wrong"))
    expect(stability.stable).toBeUndefined()
    stability.add(word(r0, "right"))
    stability.add(word(r3, "right"))
    expect(stability.stable?.state).toBe(digest("right"))
  })

  it("keeps a checkpoint certified after a roster change, and takes new attestations for it", () => {
    const stability = new AttestationTally({ votes: 2, holders: 3 }, [r0, r1, r2])
    stability.add(word(r0, "right"))
    stability.add(word(r1, "right"))
    stability.adopt([r0, r1, r3])
    expect(stability.stable?.state).toBe(digest("right"))
    expect(stability.attested(10, r0)).toBeUndefined()
    for (const voter of [r0, r1, r3]) stability.add(word(voter, "right"))
    expect(stability.durable?.seq).toBe(10)
  })

  it("still counts correct voters while a faulty one attests invented positions", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (let seq = 10; seq < 100; seq += 10) {
      stability.add(word(r0, "right", seq))
      for (let i = 0; i < 16; i++) stability.add(word(r2, "right", 1_000_000 + seq * 100 + i))
      stability.add(word(r1, "right", seq))
    }
    expect(stability.stable?.seq).toBe(90)
  })
})
