import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { HistoryRecorder } from "../../../src/modes/primary-backup/history-recorder.ts"
import { bytesOf } from "./fixtures.ts"

const [r0, r1] = [ReplicaId("r0"), ReplicaId("r1")]
const header = Buffer.from("a checkpoint")
const nothing = { header: undefined, journal: [] }

describe("HistoryRecorder", () => {
  it("tracks a replica through writes, truncations and restarts", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(1, 2), bytesOf(1, 3)])
    chronicle.onCheckpoint(r0, 2, header)
    chronicle.onJournalWrite(r0, 3, [])
    chronicle.onJournalWrite(r0, 3, [bytesOf(2, 3)])
    expect(namesOf(chronicle, r0)).toEqual(["1/1", "1/2", "2/3"])
    chronicle.onReplicaStart(r1, { header, journal: [bytesOf(1, 2), bytesOf(2, 3)] })
    expect(namesOf(chronicle, r1)).toEqual(["1/1", "1/2", "2/3"])
    chronicle.onReplicaStart(r1, nothing)
    expect(namesOf(chronicle, r1)).toEqual([])
    expect(chronicle.disagreements).toEqual([])
    expect(chronicle.branchTips.map(({ record }) => `${record.term}/${record.position}`)).toEqual([
      "1/3",
      "2/3",
    ])
  })

  it("detects two different records with the same term and position", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(1, 1, "this")])
    chronicle.onJournalWrite(r1, 1, [bytesOf(1, 1, "that")])
    expect(chronicle.disagreements).toEqual(["r1 has another record 1/1 than others"])
  })

  it("detects a record with two different predecessors", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(2, 2)])
    chronicle.onJournalWrite(r1, 1, [bytesOf(2, 1), bytesOf(2, 2)])
    expect(chronicle.disagreements).toEqual(["r1: record 2/2 follows 2/1, and elsewhere 1/1"])
  })

  it("detects a gap, and a record that follows one of a later term", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(2, 1)])
    chronicle.onJournalWrite(r0, 3, [bytesOf(2, 3)])
    chronicle.onJournalWrite(r1, 1, [bytesOf(2, 1), bytesOf(1, 2)])
    expect(chronicle.disagreements).toEqual([
      "r0 writes from 3 on, and has 1 records",
      "r1: record 1/2 follows one of term 2",
    ])
  })

  it("detects a checkpoint beyond a replica's last record", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(1, 1)])
    chronicle.onCheckpoint(r0, 2, header)
    expect(chronicle.disagreements).toEqual(["r0 takes a checkpoint at 2, and has 1 records"])
  })

  it("tracks the first and last record of each term", () => {
    const chronicle = new HistoryRecorder()
    chronicle.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(1, 2)])
    chronicle.onJournalWrite(r1, 1, [bytesOf(1, 1), bytesOf(3, 2), bytesOf(3, 3)])
    const positions = chronicle.terms.map(({ term, first, last }) => [
      term,
      first.record.position,
      last.record.position,
    ])
    expect(positions).toEqual([
      [1, 1, 2],
      [3, 2, 3],
    ])
  })
})

function namesOf(chronicle: HistoryRecorder, replica: ReplicaId): ReadonlyArray<string> {
  return chronicle.historyOf(replica).map(({ record }) => `${record.term}/${record.position}`)
}
