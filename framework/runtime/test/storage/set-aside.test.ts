import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { basename, join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it, onTestFinished } from "vitest"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { isPutAside } from "../../src/storage/file-names.ts"
import { Journal } from "../../src/storage/journal.ts"

const place = { group: GroupName("g"), partition: Partition(0), replica: ReplicaId("r0"), logId: "log" }
const ignore = (): undefined => undefined

function folder(): string {
  const path = mkdtempSync(join(tmpdir(), "lockstep-aside-"))
  onTestFinished(() => rmSync(path, { recursive: true }))
  return path
}

/** Writes a journal, changes its bytes, and opens it again. Returns those bytes and the copies. */
async function reopen(change: (bytes: Buffer) => Buffer) {
  const [directory, copies] = [folder(), new Array<string>()]
  const onCopied = (file: string) => copies.push(file)
  const open = () =>
    new Journal(directory, place, { onJournaled: ignore, onFailed: ignore, onCut: ignore, onCopied })
  const journal = open()
  journal.write({ write: 1, from: 1, records: ["one", "two", "three"].map((text) => Buffer.from(text)) })
  await journal.close()
  const file = join(directory, "g-0-r0.1.journal")
  const bytes = change(readFileSync(file))
  writeFileSync(file, bytes)
  await open().close()
  return { bytes, copies }
}

it("keeps a damaged journal with the intact records behind the damage", async () => {
  const { bytes, copies } = await reopen((all) => all.fill(0, all.indexOf("two"), all.indexOf("two") + 1))
  expect(copies.map((file) => [isPutAside(basename(file)), readFileSync(file)])).toEqual([[true, bytes]])
})

it("keeps nothing of a journal whose last write was torn", async () => {
  expect((await reopen((all) => all.subarray(0, -2))).copies).toEqual([])
})

it("keeps a damaged checkpoint", () => {
  const [directory, kept] = [folder(), new Array<string>()]
  writeFileSync(join(directory, "g-0-r0.sqlite"), "not a database")
  const persister = new CheckpointPersister(
    directory,
    { ...place, storage: "copies" },
    (event) => event.event === "put-aside" && kept.push(readFileSync(event.file, "utf8")),
    ignore,
  )
  persister.restore(ignore)
  persister.close()
  expect(kept).toEqual(["not a database"])
})
