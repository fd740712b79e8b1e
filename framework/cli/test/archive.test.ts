import { readdirSync, readFileSync, statSync, writeFileSync } from "node:fs"
import { encodeFrame } from "@lockstep/runtime"
import { describe, expect, it } from "vitest"
import { type ArchiveRecord, readArchive, verifyArchive, writeArchive } from "../src/backup/archive.ts"
import { Project } from "./program.ts"

const RECORDS: ReadonlyArray<ArchiveRecord> = [
  {
    _tag: "Group",
    group: "bank",
    time: "2026-01-01T00:00:00.000Z",
    mode: "state-machine",
    shapes: [{ type: "Account", version: 1, fields: [{ path: "cents", type: "number" }] }],
    partitions: 1,
    authority: undefined,
    checkpointEveryBatches: 10,
  },
  { _tag: "Partition", partition: 0, header: Uint8Array.of(1, 2) },
  { _tag: "Bucket", index: 7, bytes: Uint8Array.of(3, 4, 5) },
]

async function* streamOf(
  records: ReadonlyArray<ArchiveRecord>,
  failure?: Error,
): AsyncGenerator<ArchiveRecord> {
  yield* records
  if (failure !== undefined) throw failure
}

async function collect<Item>(items: AsyncIterable<Item>): Promise<ReadonlyArray<Item>> {
  const all: Array<Item> = []
  for await (const item of items) all.push(item)
  return all
}

describe("an archive", () => {
  it("has the pinned bytes of format 1, and only its owner can read it", async () => {
    using project = new Project()
    const file = project.path("a")
    await writeArchive(file, streamOf(RECORDS))
    expect(await collect(readArchive(file))).toEqual(RECORDS)
    expect((await verifyArchive(file)).digest).toBe(
      "193d3af4165e9ffa4a858c264bf1aa8030fc4ff5e53e2b121faf335e4314646f",
    )
    expect(statSync(file).mode & 0o777).toBe(0o600)
  })

  it("keeps records that are larger than a read", async () => {
    using project = new Project()
    const bytes = new Uint8Array(700_000).map((_, index) => index % 251)
    await writeArchive(project.path("a"), streamOf([1, 2].map((index) => ({ _tag: "Bucket", index, bytes }))))
    const records = await collect(readArchive(project.path("a")))
    expect(records.map((one) => one._tag === "Bucket" && Buffer.compare(one.bytes, bytes))).toEqual([0, 0])
  })

  it("is refused if bytes are changed, missing or added", async () => {
    using project = new Project()
    const file = project.path("a")
    await writeArchive(file, streamOf(RECORDS))
    const whole = readFileSync(file)
    const damaged = [...whole.entries()]
      .filter(([at]) => at % 7 === 0)
      .flatMap(([at, byte]) => [whole.subarray(0, at), whole.with(at, byte ^ 1)])
    const end = encodeFrame({ _tag: "End", digest: (await verifyArchive(file)).digest })
    damaged.push(whole.subarray(0, -end.length))
    for (const bytes of [
      ...damaged,
      Buffer.concat([whole, whole.subarray(18)]),
      Buffer.concat([whole, Buffer.of(0)]),
    ]) {
      writeFileSync(file, bytes)
      await expect(verifyArchive(file)).rejects.toMatchObject({ kind: "refused" })
    }
  })

  it.each([
    ["group: bank\n", "is not a Lockstep backup"],
    ["lockstep backup 2\n", "has format 2, but this version of Lockstep reads format 1"],
  ])("is told from a file that begins with %j", async (text, message) => {
    using project = new Project({ a: text })
    await expect(verifyArchive(project.path("a"))).rejects.toThrow(message)
  })

  it("leaves the earlier backup, and no other file, if its source fails", async () => {
    using project = new Project({ "backups/a": "earlier" })
    const written = writeArchive(project.path("backups/a"), streamOf(RECORDS, new Error("gone")))
    await expect(written).rejects.toThrow("gone")
    expect(readdirSync(project.path("backups"))).toEqual(["a"])
    expect(readFileSync(project.path("backups/a"), "utf8")).toBe("earlier")
  })
})
