import { type Attestation, digest, Epoch, ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { AttestationTally } from "../../../src/modes/state-machine/attestation-tally.ts"

const [r0, r1, r2, r3] = ["r0", "r1", "r2", "r3"].map(ReplicaId) as [
  ReplicaId,
  ReplicaId,
  ReplicaId,
  ReplicaId,
] // four names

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

describe("what replicas attest", () => {
  it("is stable where f+1 voters say the same, and one who has no vote is not one of them", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    stability.add(word(r0, "right"))
    stability.add(word(r3, "right"))
    expect(stability.stable).toBeUndefined()
    stability.add(word(r1, "right"))
    expect(stability.stable).toMatchObject({ seq: 10, state: digest("right") })
    expect(stability.durable?.seq).toBe(10)
  })

  it("counts what a voter says first, and nothing else that it says of the same position", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (const state of ["wrong", "right"]) stability.add(word(r2, state))
    stability.add(word(r0, "right"))
    expect(stability.stable).toBeUndefined()
  })

  it("does not add up over two rosters: the word of a liar who was removed is forgotten", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    stability.add(word(r2, "wrong"))
    stability.adopt([r0, r1, r3])
    stability.add(word(r1, "wrong"))
    expect(stability.stable).toBeUndefined()
    stability.add(word(r0, "right"))
    stability.add(word(r3, "right"))
    expect(stability.stable?.state).toBe(digest("right"))
  })

  it("stays certified when others vote, and is said again by them", () => {
    const stability = new AttestationTally({ votes: 2, holders: 3 }, [r0, r1, r2])
    stability.add(word(r0, "right"))
    stability.add(word(r1, "right"))
    stability.adopt([r0, r1, r3])
    expect(stability.stable?.state).toBe(digest("right"))
    expect(stability.attested(10, r0)).toBeUndefined()
    for (const voter of [r0, r1, r3]) stability.add(word(voter, "right"))
    expect(stability.durable?.seq).toBe(10)
  })

  it("counts for the others although one liar attests positions that it made up", () => {
    const stability = new AttestationTally({ votes: 2, holders: 2 }, [r0, r1, r2])
    for (let seq = 10; seq < 100; seq += 10) {
      stability.add(word(r0, "right", seq))
      for (let i = 0; i < 16; i++) stability.add(word(r2, "right", 1_000_000 + seq * 100 + i))
      stability.add(word(r1, "right", seq))
    }
    expect(stability.stable?.seq).toBe(90)
  })
})
