import { type Build, type Digest, digest, Epoch, initialRoster, ReplicaId } from "@lockstep/core"
import * as fc from "fast-check"
import { describe, expect, it } from "vitest"
import { type StateMachineEnvelope } from "@lockstep/replication"
import { ActiveBuildTracker } from "../../../src/modes/state-machine/active-build-tracker.ts"

const [r0, r1, r2] = ["r0", "r1", "r2"].map((name) => ReplicaId(name)) as [ReplicaId, ReplicaId, ReplicaId]
const roster = initialRoster([r0, r1, r2])

function built(name: string, version = 1): Build {
  const code = digest(Buffer.from(name))
  return { digest: code, code, classes: new Map([["Tally", { version, fields: ["sum"] }]]), parts: new Map() }
}
const [A, B] = [built("A"), built("B")]

/** A log written by the test, with the tracker that reads it. */
class TestLog {
  readonly stated = new ActiveBuildTracker({ votes: 2, roster, semantics: 3 })
  seq = 0
  minutes = 0n

  append(envelope: object): this {
    const timeNs = this.minutes * 60_000_000_000n + BigInt(++this.seq)
    this.stated.read(this.seq, timeNs, envelope as StateMachineEnvelope)
    return this
  }

  runs(replica: ReplicaId, build: Build, more: object = {}): this {
    return this.append({
      _tag: "BuildAnnouncement",
      replica,
      build,
      isLeaving: false,
      isConfirmed: true,
      seen: this.seq,
      ...more,
    })
  }

  call(): this {
    return this.append({ _tag: "Opening" })
  }

  /** Appends the replicas' durable attestations of the checkpoint at `seq`. */
  hold(seq: number, ...replicas: ReadonlyArray<ReplicaId>): this {
    const [chain, state] = [digest(Buffer.from("chain")), digest(Buffer.from(`state ${seq}`))]
    for (const replica of replicas)
      this.append({ _tag: "Attestation", replica, epoch: Epoch(1), seq, chain, state, durable: true })
    return this
  }

  get build(): Digest | undefined {
    return this.stated.statement?.build.digest
  }
}

/** All replicas run build A and may reply immediately. */
function settled(): TestLog {
  const log = new TestLog().runs(r0, A).runs(r1, A).runs(r2, A)
  return log.hold(3, r0, r1)
}

describe("the active build", () => {
  it("is set once all voters run it and each has seen the others' announcements", () => {
    const log = new TestLog().runs(r0, A, { isConfirmed: false }).runs(r1, A).runs(r2, A)
    expect(log.build).toBeUndefined()
    expect(log.runs(r0, A).stated.statement).toMatchObject({ build: A, since: 0, at: 4 })
  })

  it("is confirmed again after a checkpoint, because a replica that starts from it knows no announcements", () => {
    const log = new TestLog().runs(r0, A).runs(r1, A)
    expect(log.stated.withdrawConfirmations()).toBe(true)
    expect(log.runs(r2, A).build).toBeUndefined()
    expect(log.runs(r0, A).runs(r1, A).build).toBe(A.digest)
  })

  it("is set at the same entry by a replica that starts from a checkpoint, even after a delayed announcement", () => {
    const whole = new TestLog().runs(r0, A).runs(r1, A)
    whole.stated.withdrawConfirmations()
    const restarted = Object.assign(new TestLog(), { seq: whole.seq })
    for (const log of [whole, restarted]) log.runs(r0, A, { seen: 0 }).runs(r1, A).runs(r2, A)
    expect([whole.stated.statement?.at, restarted.stated.statement?.at]).toEqual([5, 5])
  })

  it("of Lockstep 0.1.0 is set at the entry at which that version has set it", () => {
    const old = { ...A, parts: new Map([["framework", "3"]]) }
    const log = new TestLog().runs(r0, old).runs(r1, old)
    expect(log.stated.withdrawConfirmations()).toBe(false)
    expect(log.runs(r2, old).build).toBe(A.digest)
  })

  it("has the classes that correct voters announce, whatever a liar announces under the same digest", () => {
    const forged = { ...built("B", 999), digest: B.digest }
    const log = settled().runs(r2, forged).runs(r0, B)
    expect(log.build).toBe(A.digest)
    log.runs(r1, B)
    const restored = new TestLog().stated
    restored.restore(log.stated.encode() ?? new Uint8Array(), roster)
    expect([log.stated.statement?.build, restored.statement?.build]).toEqual([B, B])
  })

  it("stays the same while too few replicas run another build", () => {
    const log = settled().runs(r0, B).call().hold(5, r1, r2)
    expect(log.build).toBe(A.digest)
  })

  it("changes once f+1 replicas run another build, starting at the last checkpoint that f+1 hold", () => {
    const log = settled().call()
    log.runs(r0, B).hold(log.seq, r1, r2)
    const certified = log.seq - 2
    expect(log.call().runs(r1, B).stated.statement).toMatchObject({ build: B, since: certified, at: log.seq })
  })

  it("stays while clients may have seen uncertified results, until an operator waives them", () => {
    const log = settled().call()
    const answered = log.seq
    log.runs(r0, B).runs(r1, B).runs(r2, B)
    expect(log.build).toBe(A.digest)
    expect(log.stated.uncertified).toEqual({ from: 4, to: answered })
    expect(log.stated.abandonedUpTo).toBe(answered)
    log.stated.read(++log.seq, BigInt(log.seq), { _tag: "AbandonBuild", answered })
    expect(log.stated.statement).toMatchObject({ build: B, since: 3 })
  })

  it("never changes to a build with an earlier class version", () => {
    const later = built("later", 2)
    const log = new TestLog().runs(r0, later).runs(r1, later).runs(r2, later).hold(3, r0, r1)
    log.runs(r0, A).hold(log.seq, r1, r2).runs(r1, A).runs(r2, A)
    expect(log.build).toBe(later.digest)
  })
})

describe("after ten minutes in which one voter has not run the active build", () => {
  const old = (build: Build): Build => ({ ...build, parts: new Map([["framework", "4"]]) })

  /** Ends with a call that no checkpoint covers. */
  function aged(active: Build, other: Build, more: object = {}): TestLog {
    const log = new TestLog().runs(r0, active).runs(r1, active).runs(r2, active).hold(3, r0, r1)
    log.runs(r2, other, more).hold(log.seq, r0, r1)
    log.minutes = 11n
    return log.call().call()
  }

  it("replies still wait, so a killed voter can return with the new build", () => {
    const log = aged(A, B)
    expect(log.stated.answerableUpTo).toBe(6)
    expect(log.runs(r1, B).stated.statement).toMatchObject({ build: B, since: 6 })
  })

  it("a killed voter can also return with the old build", () => {
    const log = aged(A, B)
    const marked = log.seq - 1
    expect(log.runs(r1, A).hold(marked, r0, r1).stated.answerableUpTo).toBe(marked)
  })

  it("replies are immediate again if that voter has stopped", () => {
    for (const other of [A, B])
      expect(aged(A, other, { isLeaving: true }).stated.answerableUpTo).toBe(Infinity)
  })

  it("replies are immediate again if a replica follows earlier rules, because it must derive the same state", () => {
    expect(aged(old(A), B).stated.answerableUpTo).toBe(Infinity)
    expect(aged(B, old(A)).stated.answerableUpTo).toBe(Infinity)
  })
})

describe("a reply", () => {
  it("is sent immediately while all replicas run the same build", () => {
    const log = settled().call()
    expect(log.stated.answerableUpTo).toBeGreaterThanOrEqual(log.seq)
  })

  it("waits for a checkpoint held by f+1 replicas while one runs another build or is leaving", () => {
    for (const word of [{ build: B }, { isLeaving: true }]) {
      const log = settled().runs(r0, A, word)
      const marked = log.seq
      expect(log.stated.isMarked(marked)).toBe(true)
      const call = log.call().seq
      expect(log.stated.answerableUpTo).toBeLessThan(call)
      log.hold(marked, r1, r2)
      const next = log.seq
      expect(log.stated.isMarked(next)).toBe(true)
      expect(log.stated.answerableUpTo).toBeLessThan(call)
      expect(log.hold(next, r1, r2).stated.answerableUpTo).toBeGreaterThanOrEqual(call)
    }
  })

  it("is not released by an attestation from another build", () => {
    const log = settled().runs(r0, B)
    const call = log.call().seq
    expect(log.hold(call, r0, r1).stated.answerableUpTo).toBeLessThan(call)
  })
})

describe("a replica", () => {
  it("may leave once the others have certified all replies and read its leave announcement", () => {
    const log = settled().call()
    expect(log.stated.mayLeave(r0)).toBe(false)
    log.runs(r0, A, { isLeaving: true })
    expect(log.stated.mayLeave(r0)).toBe(false)
    expect(log.hold(log.seq, r1, r2).stated.mayLeave(r0)).toBe(true)
  })

  it("keeps its latest announcement when one from an earlier incarnation arrives late", () => {
    const log = settled().runs(r0, B)
    log.runs(r0, A, { isLeaving: true, seen: 1 })
    expect(log.stated.announcementOf(r0)).toMatchObject({ build: B, isLeaving: false })
  })
})

const step = fc.oneof(
  fc.record({ kind: fc.constant("call" as const) }),
  fc.record({
    kind: fc.constant("runs" as const),
    replica: fc.constantFrom(r0, r1, r2),
    build: fc.constantFrom(A, B),
    isLeaving: fc.boolean(),
  }),
  fc.record({
    kind: fc.constant("hold" as const),
    replica: fc.constantFrom(r0, r1, r2),
    back: fc.integer({ min: 0, max: 6 }),
  }),
)

it("a tracker restored from a checkpoint matches one that read the whole log", async () => {
  await fc.assert(
    fc.property(fc.array(step, { minLength: 1, maxLength: 60 }), fc.nat(60), (steps, cut) => {
      const log = settled()
      const late = new TestLog()
      for (const [i, next] of steps.entries()) {
        if (i === cut % steps.length) {
          late.stated.restore(log.stated.encode() ?? Buffer.alloc(0), roster)
          late.seq = log.seq
        }
        for (const each of i >= cut % steps.length ? [log, late] : [log]) {
          if (next.kind === "call") each.call()
          else if (next.kind === "runs") each.runs(next.replica, next.build, { isLeaving: next.isLeaving })
          else each.hold(Math.max(1, each.seq - next.back), next.replica)
        }
      }
      expect(late.stated.encode()).toEqual(log.stated.encode())
    }),
  )
})
