import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it, onTestFinished } from "vitest"
import { QuarantineFile } from "../../src/storage/quarantine-file.ts"
import { StuckFile } from "../../src/storage/stuck-file.ts"
import { CONSTRUCTOR, LocalQuarantine } from "../../src/watchdog/local-quarantine.ts"

const PLACE = { group: GroupName("main"), partition: Partition(0), replica: ReplicaId("r0"), logId: "log" }
const CALL = { type: "A", key: "a", member: "add" }
const overrun = () => ({ cause: "time", stack: "at add", code: undefined }) as const

function disk() {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-quarantine-"))
  onTestFinished(() => rmSync(dataDir, { recursive: true }))
  return { dataDir, start: (build = "one") => new LocalQuarantine(new QuarantineFile(dataDir, PLACE), build) }
}

it("counts an overrun once, however many partitions report it, and keeps it for the same build", () => {
  const { start } = disk()
  const [first, one] = [start(), overrun()]
  for (let partition = 0; partition < 3; partition++) first.strike(one, CALL, 1)
  expect(start().activeAt(Date.now())).toMatchObject([{ ...CALL, strikes: 1, stack: "at add" }])
  expect(start("two").refusalOf(CALL)).toBeUndefined()
})

it("refuses every method after a stuck constructor", () => {
  const { start } = disk()
  start().strike(overrun(), { ...CALL, member: CONSTRUCTOR }, 1)
  expect(start().refusalOf(CALL)).toContain("for this actor")
})

it("is lifted by a new entry, and not by the replay of an old one", () => {
  const { start } = disk()
  start().liftAt("log", 5)
  start().strike(overrun(), CALL, 1)
  start().liftAt("log", 5)
  expect(start().refusalOf(CALL)).toBeDefined()
  start().liftAt("log", 6)
  expect(start().refusalOf(CALL)).toBeUndefined()
})

it.each(["", "null", '{"format":1,"methods":[{}],"lifts":{}}'])("ignores the damaged file %j", (text) => {
  const { dataDir, start } = disk()
  writeFileSync(join(dataDir, "main-r0.quarantine"), text)
  expect(start().activeAt(0)).toEqual([])
})

it("reads the watchdog's file of 0.2.0", () => {
  const { dataDir } = disk()
  const file = join(dataDir, "main-0-r0.stuck.json")
  const conditions = { build: "old", cpuMsMax: 5000, heapBytesMax: 1, stack: "" }
  const records = [{ ...CALL, ...conditions, seq: 7, index: 0, round: 0, provenFrom: 3, cause: "time" }]
  const quarantine = [{ ...CALL, ...conditions, strikes: 1, untilMs: 1 }]
  writeFileSync(file, JSON.stringify({ format: 1, logId: "log", records, skipped: [], quarantine }))
  new StuckFile(dataDir, PLACE).change({ provenFrom: 4 })
  expect(JSON.parse(readFileSync(file, "utf8"))).toMatchObject({ format: 1, records })
})

it("keeps the incarnations that a proof accounts for", () => {
  const { dataDir } = disk()
  const proof = { provenFrom: 4, writers: ["second", "first"] }
  new StuckFile(dataDir, PLACE).change(proof)
  expect(new StuckFile(dataDir, PLACE).facts).toMatchObject(proof)
})

it("keeps an abstention, as a record that 0.3.0 reads too", () => {
  const { dataDir } = disk()
  const stored = () => JSON.parse(readFileSync(join(dataDir, "main-0-r0.stuck.json"), "utf8")).records
  new StuckFile(dataDir, PLACE).change({ abstention: { seq: 7, index: 1 } })
  new StuckFile(dataDir, PLACE).change({ records: [] })
  expect(new StuckFile(dataDir, PLACE).facts).toMatchObject({ records: [], abstention: { seq: 7, index: 1 } })
  expect(stored()).toMatchObject([{ seq: 7, index: 1, round: 0, type: "", key: "", member: "", stack: "" }])
  new StuckFile(dataDir, PLACE).change({ abstention: undefined })
  expect(stored()).toEqual([])
})
