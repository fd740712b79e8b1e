import { ReplicaId } from "@lockstep/core"
import { describe, expect, it } from "vitest"
import { HistoryRecorder } from "../../../src/modes/primary-backup/history-recorder.ts"
import { bytesOf } from "./fixtures.ts"

const [r0, r1] = [ReplicaId("r0"), ReplicaId("r1")]
const header = Buffer.from("a checkpoint")
const nothing = { header: undefined, journal: [] }

describe("HistoryRecorder", () => {
  it("tracks a replica through writes, truncations and restarts", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(1, 2), bytesOf(1, 3)])
    recorder.onCheckpoint(r0, 2, header)
    recorder.onJournalWrite(r0, 3, [])
    recorder.onJournalWrite(r0, 3, [bytesOf(2, 3)])
    expect(namesOf(recorder, r0)).toEqual(["1/1", "1/2", "2/3"])
    recorder.onReplicaStart(r1, { header, journal: [bytesOf(1, 2), bytesOf(2, 3)] })
    expect(namesOf(recorder, r1)).toEqual(["1/1", "1/2", "2/3"])
    recorder.onReplicaStart(r1, nothing)
    expect(namesOf(recorder, r1)).toEqual([])
    expect(recorder.disagreements).toEqual([])
    expect(recorder.branchTips.map(({ record }) => `${record.term}/${record.position}`)).toEqual([
      "1/3",
      "2/3",
    ])
  })

  it("detects two different records with the same term and position", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(1, 1, "this")])
    recorder.onJournalWrite(r1, 1, [bytesOf(1, 1, "that")])
    expect(recorder.disagreements).toEqual(["r1: record 1/1 differs from the same record on other replicas"])
  })

  it("detects a record with two different predecessors", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(2, 2)])
    recorder.onJournalWrite(r1, 1, [bytesOf(2, 1), bytesOf(2, 2)])
    expect(recorder.disagreements).toEqual([
      "r1: the record before 2/2 is 2/1, but was 1/1 when a replica first stored 2/2",
    ])
  })

  it("detects a gap, and a record that follows one of a later term", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(2, 1)])
    recorder.onJournalWrite(r0, 3, [bytesOf(2, 3)])
    recorder.onJournalWrite(r1, 1, [bytesOf(2, 1), bytesOf(1, 2)])
    expect(recorder.disagreements).toEqual([
      "r0 wrote a record at position 3, leaving a gap: the replica's previous record is at position 1",
      "r1: record 1/2 is stored after a record from a later term (2), but terms must never decrease",
    ])
  })

  it("detects a checkpoint beyond a replica's last record", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(1, 1)])
    recorder.onCheckpoint(r0, 2, header)
    expect(recorder.disagreements).toEqual([
      "r0 took a checkpoint at position 2, but the replica's records end at position 1",
    ])
  })

  it("tracks the first and last record of each term", () => {
    const recorder = new HistoryRecorder()
    recorder.onJournalWrite(r0, 1, [bytesOf(1, 1), bytesOf(1, 2)])
    recorder.onJournalWrite(r1, 1, [bytesOf(1, 1), bytesOf(3, 2), bytesOf(3, 3)])
    const positions = recorder.terms.map(({ term, first, last }) => [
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

function namesOf(recorder: HistoryRecorder, replica: ReplicaId): ReadonlyArray<string> {
  return recorder.historyOf(replica).map(({ record }) => `${record.term}/${record.position}`)
}
