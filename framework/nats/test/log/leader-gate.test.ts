import type { Entry } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { LeaderGate } from "../../src/log/leader-gate.ts"
import type { LogLeader } from "../../src/log/stream.ts"

const ns = (seconds: number): bigint => BigInt(seconds * 1e9)
const entry = (seq: number, seconds: number): Entry => ({
  seq,
  timeNs: ns(seconds),
  source: "",
  payload: Buffer.of(),
})
const FIRST: LogLeader = { server: "n0", sinceNs: ns(50), ledAtNs: ns(100), lastSeq: 10 }
const admit = (gate: LeaderGate, entries: ReadonlyArray<Entry>) => entries.map((one) => gate.admit(one))

describe("LeaderGate", () => {
  it("holds a follower's entries after the reader's history, until the leader has that entry too", () => {
    const gate = new LeaderGate("n2", FIRST, 8)
    expect(admit(gate, [entry(7, 1), entry(8, 20), entry(9, 20), entry(10, 60)])).toEqual([
      true,
      true,
      false,
      false,
    ])
    const compared = gate.entryToCompare(FIRST)
    expect(compared).toEqual({ seq: 8, timeNs: ns(20) })
    expect(admit(gate, gate.confirm(FIRST, compared))).toEqual([true, true])
    expect(gate.isDue).toBe(false)
  })

  it("holds nothing while entries keep coming", () => {
    const gate = new LeaderGate("n0", FIRST, 10)
    admit(gate, [entry(10, 60), entry(11, 102), entry(12, 104), entry(13, 106)])
    expect(gate.isDue).toBe(false)
  })

  it("holds an entry after a pause, and compares the one before it only with a new leader", () => {
    const gate = new LeaderGate("n0", FIRST, 10)
    expect(admit(gate, [entry(10, 60), entry(11, 101), entry(12, 105)])).toEqual([true, true, false])
    expect(gate.entryToCompare(FIRST)).toBeUndefined()
    expect(gate.entryToCompare({ ...FIRST, sinceNs: ns(105) })).toMatchObject({ seq: 11 })
  })

  it("holds an entry after a pause that a new leader's slow clock hides", () => {
    const gate = new LeaderGate("n0", FIRST, 10)
    admit(gate, [entry(10, 60), entry(11, 101)])
    gate.notePause()
    expect(gate.admit(entry(12, 90))).toBe(false)
    const leader = { ...FIRST, sinceNs: ns(89), ledAtNs: ns(90), lastSeq: 12 }
    const compared = gate.entryToCompare(leader)
    expect(compared).toMatchObject({ seq: 11 })
    expect(admit(gate, [...gate.confirm(leader, compared), entry(13, 91)])).toEqual([true, true])
  })

  it("doubts an entry that is older than the leader, but beyond the leader's log", () => {
    const gate = new LeaderGate("n2", FIRST, 0)
    expect(admit(gate, [entry(10, 40), entry(11, 40), entry(12, 40)])).toEqual([true, true, false])
    expect(gate.entryToCompare({ ...FIRST, lastSeq: 30 })).toMatchObject({ seq: 11 })
  })
})
