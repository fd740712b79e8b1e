import { copyFileSync, mkdtempSync, readdirSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { bucketOf, type Digest, GroupName, Partition, ReplicaId } from "@lockstep/core"
import { afterAll, beforeEach, describe, expect, it } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"
import { fifty, files, openJournal, reopened, written } from "./open-journal.ts"

const root = mkdtempSync(join(tmpdir(), "lockstep-erasure-"))
afterAll(() => rmSync(root, { recursive: true, force: true }))

let folder = root
beforeEach(() => void (folder = mkdtempSync(join(root, "case-"))))

const filesWith = (text: string) =>
  readdirSync(folder).filter((name) => readFileSync(join(folder, name)).includes(text))

describe("erasing a journal", () => {
  const twelve = fifty.slice(0, 12)

  it.each([1, 2, 4, 5, 12, 13, 20])(
    "before position %i keeps exactly the later records",
    async (position) => {
      const { journal, put, settled } = openJournal(folder, { segmentBytesMax: 80 })
      for (const [index, text] of twelve.entries()) {
        put(index + 1, text)
        if (index < 11) await settled()
      }
      await journal.eraseBefore(position)
      put(13, "next")
      await journal.close()
      expect(await reopened(folder)).toEqual({ texts: [...twelve.slice(position - 1), "next"], cut: [] })
    },
  )

  it("is finished at the next start after a crash between the copy and the removal", async () => {
    await written(folder, 1, ["secret", "b", "c"])
    const [file, saved] = [join(folder, "g-0-r0.1.journal"), `${folder}.saved`]
    copyFileSync(file, saved)
    const { journal } = openJournal(folder)
    await journal.eraseBefore(2)
    await journal.close()
    expect(filesWith("secret")).toEqual([])
    copyFileSync(saved, file)
    expect(await reopened(folder)).toEqual({ texts: ["b", "c"], cut: [] })
    expect(files(folder)).toEqual(["g-0-r0.2.journal"])
  })
})

describe("erasing checkpoints", () => {
  const place = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
  const write = (
    store: CheckpointStore,
    seq: number,
    texts: Record<string, string | undefined>,
    floor = 0,
  ): void => {
    const rows = new Map(
      Object.entries(texts).map(([id, text]) => [id, text === undefined ? text : Buffer.from(text)]),
    )
    store.write({ seq, header: Buffer.from(`${seq}`), state: "" as Digest, rows, buckets: new Map() }, floor)
  }

  it("leaves no deleted row in a free page, the WAL, an older checkpoint or a staged bucket", async () => {
    const store = new CheckpointStore(folder, place)
    write(store, 1, { "pruned-secret": "secret".repeat(5000), kept: "secret", old: "secret" })
    write(store, 2, { "pruned-secret": undefined }, 2)
    store.stage({ digest: "d" as Digest, rows: new Map([["staged", Buffer.from("secret")]]) })
    write(store, 4, { old: undefined, kept: "4" })
    write(store, 5, { kept: "5" })
    expect(filesWith("secret")).not.toEqual([])
    await store.eraseBefore(3)
    expect(filesWith("secret")).toEqual([])
    expect([4, 5].map((seq) => store.bucket(seq, bucketOf("kept")).get("kept")?.[0])).toEqual([0x34, 0x35])
    write(store, 6, { new: "6" }, 6)
    expect(readdirSync(folder)).toContain("g-0-r0.sqlite-wal")
    expect([store.headers().map(({ seq }) => seq), store.sizeBytes()]).toEqual([[6], 2])
    store.close()
  })

  it("fails, and loses nothing, if a checkpoint is written meanwhile", async () => {
    const store = new CheckpointStore(folder, place)
    write(store, 1, { a: "1" })
    const erasing = store.eraseBefore(1)
    write(store, 2, { a: "2" })
    await expect(erasing).rejects.toThrow("changed meanwhile")
    expect(store.read("a")).toEqual(new TextEncoder().encode("2"))
    store.close()
    expect(readdirSync(folder)).toEqual(["g-0-r0.sqlite"])
  })
})
