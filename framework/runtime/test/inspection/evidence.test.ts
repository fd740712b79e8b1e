import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { afterEach, beforeEach, describe, expect, it } from "vitest"
import { bareCheckpointEvidenceOf } from "../../src/inspection/checkpoint-comparison.ts"
import { EVIDENCE_RECORDS_MAX, EvidenceStore } from "../../src/inspection/evidence-store.ts"
import { LogWitness } from "../../src/inspection/log-witness.ts"
import { RecentBytes } from "../../src/inspection/recent-bytes.ts"
import { WorkBudget } from "../../src/inspection/work-budget.ts"

describe("the evidence store", () => {
  let dataDir: string
  beforeEach(() => void (dataDir = mkdtempSync(join(tmpdir(), "lockstep-evidence-"))))
  afterEach(() => rmSync(dataDir, { recursive: true }))
  const open = (logId = "log") =>
    new EvidenceStore({
      group: GroupName("g"),
      partition: Partition(0),
      replica: ReplicaId("r0"),
      dataDir,
      logId,
    })
  const seqsOf = async (store: EvidenceStore) => (await store.all()).map(({ seq }) => seq)

  it("writes the pinned bytes of format 1, and reads them after a restart", async () => {
    const store = open()
    store.add(bareCheckpointEvidenceOf(7, 1000))
    await store.flush()
    expect(readFileSync(join(dataDir, "g-0-r0.dissent-checkpoint-7")).toString("base64")).toBe(
      "EAQLCGNoZWNrc3VtC0AwYmZlYTA3MWZkMDY4YWI4MDRlZTQwYTE0YTZlMDI3ZTg5ZmVlNzQ1MGEwN2JiYTBkZWIyYjUxYWY2MGM2MTRhCwhldmlkZW5jZRAICwhjb21tYW5kcw8ACwZkaWdlc3QLAAsEa2luZAsKY2hlY2twb2ludAsFbm90ZXMPAAsHc2FtcGxlcw8ACwNzZXEEBwsGdGltZU1zBOgHCwV2b3RlcxEACwZmb3JtYXQEAQsFbG9nSWQLA2xvZw==",
    )
    expect(await open().all()).toEqual([bareCheckpointEvidenceOf(7, 1000)])
  })

  it("reads a record without a checksum, as 0.3.0 wrote it", async () => {
    const bytes =
      "EAMLCGV2aWRlbmNlEAgLCGNvbW1hbmRzDwALBmRpZ2VzdAsACwRraW5kCwpjaGVja3BvaW50CwVub3Rlcw8ACwdzYW1wbGVzDwALA3NlcQQHCwZ0aW1lTXME6AcLBXZvdGVzEQALBmZvcm1hdAQBCwVsb2dJZAsDbG9n"
    writeFileSync(join(dataDir, "g-0-r0.dissent-checkpoint-7"), bytes, "base64")
    expect(await open().all()).toEqual([bareCheckpointEvidenceOf(7, 1000)])
  })

  it("deletes a record with a flipped bit", async () => {
    const [store, file] = [open(), join(dataDir, "g-0-r0.dissent-checkpoint-7")]
    store.add(bareCheckpointEvidenceOf(7, 1000))
    await store.flush()
    writeFileSync(file, readFileSync(file, "latin1").replace("votes", "wotes"), "latin1")
    expect([await open().all(), readdirSync(dataDir)]).toEqual([[], []])
  })

  it("thins out a burst, and keeps earlier incidents, the burst's start and its end", async () => {
    const store = open()
    for (const seq of [1, 2, 3]) store.add(bareCheckpointEvidenceOf(seq, seq * 60_000))
    for (let seq = 100; seq < 150; seq++) store.add(bareCheckpointEvidenceOf(seq, 900_000 + seq))
    expect(await seqsOf(store)).toEqual(expect.arrayContaining([1, 2, 3, 100, 149]))
    expect(readdirSync(dataDir)).toHaveLength(EVIDENCE_RECORDS_MAX)
  })

  it("drops damaged records and those of another log, and erases only its own files", async () => {
    const [old, store] = [open("old"), open()]
    old.add(bareCheckpointEvidenceOf(1, 0))
    await old.flush()
    for (const name of ["g-0-r0.dissent-answers-2", "g-0-r1.dissent-answers-2"])
      writeFileSync(join(dataDir, name), "")
    store.add(bareCheckpointEvidenceOf(3, 0))
    expect(await seqsOf(store)).toEqual([3])
    await store.erase()
    expect([await seqsOf(store), readdirSync(dataDir)]).toEqual([[], ["g-0-r1.dissent-answers-2"]])
  })
})

it("the ring of recent bytes never returns an item that was overwritten", () => {
  const ring = new RecentBytes()
  for (let seq = 1; seq <= 9; seq++) ring.add(seq, Buffer.alloc(600_000, seq), 0n)
  const found = [6, 7, 8, 9].map((seq) => ring.find(seq)?.bytes.equals(Buffer.alloc(600_000, seq)))
  expect(found).toEqual([undefined, true, true, true])
  ring.add(9 + 4096, Buffer.of(1), 0n)
  expect(ring.find(9)).toBeUndefined()
})

it("replicas that name one log time read at one position, wherever each was when it named it", () => {
  const positions = [1, 4].map((namedAt) => {
    const [witness, read] = [new LogWitness(), Array<number>()]
    for (let seq = 1; seq <= 9; seq++) {
      witness.entryArrives({ seq, timeNs: BigInt(10 * seq), source: "", payload: Buffer.of(seq) })
      if (seq === namedAt)
        witness.readBefore(
          (next) => next.timeNs > 65n,
          60_000,
          () => read.push(witness.seq),
        )
    }
    return read
  })
  expect(positions).toEqual([[6], [6]])
})

it("the work budget refuses work once its burst is used, and survives an error", () => {
  const [budget, done] = [new WorkBudget(), Array<string>()]
  budget.spend(() => {
    done.push("first")
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 350)
    throw new Error("ignored")
  })
  budget.spend(() => done.push("second"))
  expect(done).toEqual(["first"])
})
