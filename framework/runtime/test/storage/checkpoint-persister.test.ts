import { existsSync, mkdtempSync, renameSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { setTimeout as sleep } from "node:timers/promises"
import { bucketDigest, GroupName, Partition, ReplicaId } from "@lockstep/core"
import type { Checkpoint, CheckpointChanges } from "@lockstep/replication"
import { afterAll, describe, expect, it } from "vitest"
import type { HostEvent } from "../../src/reports/host-event.ts"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { fileStemOf } from "../../src/storage/file-names.ts"

const folder = mkdtempSync(join(tmpdir(), "lockstep-keeper-"))
afterAll(() => rmSync(folder, { recursive: true, force: true }))

const ROWS = 10_000

let partition = 0
/** Opens a persister on an unused partition, and records its events and persisted positions. */
function persister(at = partition++, logId = "log") {
  const events: Array<HostEvent> = []
  const kept: Array<number> = []
  const of = {
    group: GroupName("g"),
    replica: ReplicaId("r0"),
    partition: Partition(at),
    logId,
    storage: "copies",
  } as const
  const opened = new CheckpointPersister(
    folder,
    of,
    (event) => events.push(event),
    (seq) => kept.push(seq),
  )
  const file = join(folder, `${fileStemOf(of)}.sqlite`)
  return { persister: opened, file, events, kept, reopen: (log = logId) => persister(at, log) }
}

function changes(seq: number, rows: Iterable<string>): CheckpointChanges {
  return {
    seq,
    header: Buffer.from(`header ${seq}`),
    state: "" as CheckpointChanges["state"],
    rows: new Map([...rows].map((id) => [id, Buffer.from(`${seq}`)])),
    buckets: new Map(),
  }
}

const MANY = Array.from({ length: ROWS }, (_, i) => `row ${i}`)

function restored(
  of: CheckpointPersister,
): readonly [header: string, rows: ReadonlyMap<string, string>] | undefined {
  return of.restore(({ header, rows }: Checkpoint) => {
    const texts = [...rows].map(([id, bytes]) => [id, Buffer.from(bytes).toString()] as const)
    return [Buffer.from(header).toString(), new Map(texts)] as const
  })
}

describe("a checkpoint of many rows", () => {
  it("is written without blocking the event loop, and later checkpoints follow it", async () => {
    const { persister: own, kept, reopen } = persister()
    own.persist(changes(1, MANY))
    await sleep(3)
    own.persist(changes(2, ["a"]))
    own.persist(changes(3, ["b"]))
    let turns = 1
    for (; kept.length === 0; turns++) await sleep(1)
    expect(turns).toBeGreaterThan(5)
    await expect.poll(() => kept).toEqual([1, 3])
    own.close()
    const [header, rows] = restored(reopen().persister) ?? []
    expect([header, rows?.size, rows?.get("row 7"), rows?.get("a"), rows?.get("b")]).toEqual([
      "header 3",
      ROWS + 2,
      "1",
      "2",
      "3",
    ])
  })

  it("is completed before a peer's bucket is staged", async () => {
    const { persister: own, kept } = persister()
    own.persist(changes(1, MANY))
    await sleep(3)
    const rows = new Map([["theirs", Buffer.from("row")]])
    own.stage({ digest: bucketDigest(rows), rows })
    expect(kept).toEqual([1])
    const digest = bucketDigest(rows)
    expect([...own.protocolOptions().staged]).toContain(digest)
    const checkpoint = { seq: 9, header: Buffer.from("header 9") }
    expect(own.holds({ ...checkpoint, buckets: new Map([[0, digest]]) })).toBe(true)
    const other = bucketDigest(new Map([["theirs", Buffer.from("another row")]]))
    expect(own.holds({ ...checkpoint, buckets: new Map([[0, other]]) })).toBe(false)
    own.close()
  })

  it("is discarded if another is installed, or the persister is closed, during the write", async () => {
    const { persister: own, kept, reopen } = persister()
    own.persist(changes(1, ["a"]))
    await expect.poll(() => kept).toEqual([1])
    own.persist(changes(2, MANY))
    await sleep(3)
    own.close()
    const next = reopen()
    expect(restored(next.persister)).toEqual(["header 1", new Map([["a", "1"]])])
    next.persister.persist(changes(2, MANY))
    await sleep(3)
    next.persister.install({ seq: 9, header: Buffer.from("header 9"), buckets: new Map() })
    for (let i = 0; i < 50; i++) await sleep(1)
    expect([next.kept, next.events]).toEqual([[], []])
    expect(restored(next.persister)).toEqual(["header 9", new Map()])
    next.persister.close()
  })
})

describe("a checkpoint of many bytes", () => {
  const BYTES = 20 * 1024 * 1024
  const large = (seq: number): CheckpointChanges => ({
    ...changes(seq, []),
    rows: new Map([["large", Buffer.alloc(BYTES, `${seq}`)]]),
  })

  /** Resolves once the checkpoint is committed. Its flush has then only begun. */
  async function committed(own: CheckpointPersister, seq: number): Promise<void> {
    own.persist(large(seq))
    while (own.headers.at(-1)?.seq !== seq) await new Promise(setImmediate)
  }

  it("is flushed in the background, and only then reported and followed by the next", async () => {
    const { persister: own, kept, events, file } = persister()
    await committed(own, 1)
    expect(kept).toEqual([])
    own.persist(changes(2, ["a"]))
    await expect.poll(() => kept).toEqual([1, 2])
    expect(statSync(file).size).toBeGreaterThan(BYTES)
    expect(events).toEqual([])
    own.close()
  })

  it("leaves no file open if the persister is closed during the flush, and is not reported", async () => {
    const { persister: own, kept, events, file, reopen } = persister()
    await committed(own, 1)
    own.close()
    expect(existsSync(`${file}-wal`)).toBe(false)
    await sleep(100)
    expect([kept, events]).toEqual([[], []])
    const next = reopen().persister
    expect(restored(next)?.[0]).toBe("header 1")
    next.close()
  })

  it("is reported as failed if its flush fails, and written again by itself, beneath the later changes", async () => {
    const { persister: own, kept, events, file } = persister()
    own.persist(changes(1, ["a"]))
    await expect.poll(() => kept).toEqual([1])
    renameSync(`${file}-wal`, `${file}-away`)
    await committed(own, 2)
    own.persist(changes(3, ["large"]))
    await expect.poll(() => events).toMatchObject([{ event: "checkpoint-failed" }])
    renameSync(`${file}-away`, `${file}-wal`)
    await expect.poll(() => kept).toEqual([1, 3])
    expect(Object.fromEntries(restored(own)?.[1] ?? [])).toEqual({ a: "1", large: "3" })
    own.close()
  })
})

it("reports only once that it set aside another log's checkpoint, however often it restores", () => {
  const { persister: before, reopen } = persister()
  before.stage({ digest: bucketDigest(new Map()), rows: new Map() })
  before.install({ seq: 9, header: Buffer.from("header 9"), buckets: new Map() })
  before.close()
  const { persister: now, events } = reopen("another log")
  restored(now)
  restored(now)
  now.close()
  expect(events.map(({ event }) => event)).toEqual(["put-aside"])
})
