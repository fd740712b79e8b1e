import { execFileSync } from "node:child_process"
import { mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import {
  type Connection,
  openConnection,
  type Server,
  startServer,
  readStreamInfo,
  truncateLog,
} from "@lockstep/nats"
import { createGroup } from "@lockstep/operator"
import { afterAll, beforeAll, expect, it, onTestFinished } from "vitest"
import { DiskLossMarker } from "../../src/storage/disk-marker.ts"
import { Journal } from "../../src/storage/journal.ts"

let server: Server
let connection: Connection
let groups = 0
beforeAll(async () => {
  server = await startServer()
  connection = await openConnection({ servers: server.url, name: "test" })
})
afterAll(async () => {
  await connection.close()
  await server.stop()
})

/** A replica of a new group, which opens its marker and journal as a host does. */
async function replica() {
  const dataDir = mkdtempSync(join(tmpdir(), "lockstep-marker-"))
  const wipe = (): void => rmSync(dataDir, { recursive: true, force: true })
  onTestFinished(wipe)
  const place = {
    group: GroupName(`g${groups++}`),
    partition: Partition(0),
    replica: ReplicaId("r0"),
    logId: "log",
  }
  await createGroup({
    servers: server.url,
    group: place.group,
    replicas: ["r0"],
    log: { copies: 1, maxBytes: 2 ** 24, maxEntryBytes: 2 ** 17 },
    environment: "development",
  })
  let starts = 0
  const start = async (
    options: { acceptedLosses?: Array<string>; dataDir?: string | undefined; writesAt?: number } = {},
  ) => {
    const marker = await DiskLossMarker.open(connection, {
      ...place,
      dataDir,
      lossId: `d${++starts}`,
      acceptedLosses: [],
      mustCopy: false,
      ...options,
    })
    const journal = new Journal(dataDir, place, {
      onJournaled: () => marker.markJournaled(),
      onDamaged: () => marker.markLost(),
      onFailed: (error) => expect.fail(error),
      onCut: () => undefined,
    })
    const begun = marker.begin({ journalFirst: journal.first, hasCheckpoint: false })
    const records = [Buffer.from("first"), Buffer.from("other")]
    if (options.writesAt !== undefined) journal.write({ write: 1, from: options.writesAt, records })
    await journal.close()
    return { marker, ...begun }
  }
  const file = (ending: string): string =>
    join(dataDir, String(readdirSync(dataDir).find((name) => name.endsWith(ending))))
  return { place, start, wipe, file, temporary: join(dataDir, "temporary") }
}

it("distinguishes a first start, a restart and a lost disk, which stays lost until it has recovered", async () => {
  const { start, wipe } = await replica()
  expect([(await start()).disk, (await start()).disk]).toEqual(["first-start", "intact"])
  wipe()
  expect((await start({ writesAt: 1 })).disk).toBe("lost")
  const { disk, marker } = await start()
  marker.markRecovered()
  expect([disk, (await start()).disk]).toEqual(["lost", "intact"])
})

it("finds a disk outdated only once another folder has claimed the replica", async () => {
  const { start, temporary } = await replica()
  await start()
  const { marker } = await start({ dataDir: temporary })
  await marker.claim() // does nothing during the recovery
  marker.markRecovered()
  expect((await start()).disk).toBe("intact")
  await (await start({ dataDir: temporary })).marker.claim()
  expect((await start({ dataDir: temporary })).disk).toBe("intact")
  await start()
  const returned = await start()
  expect(returned).toMatchObject({ disk: "lost", diskLoss: "outdated" })
  expect((await start({ dataDir: temporary })).disk).toBe("intact")
  returned.marker.markRecovered()
  await returned.marker.claim()
  expect([(await start()).disk, (await start({ dataDir: temporary })).disk]).toEqual(["intact", "lost"])
})

it("trusts a generation without a checksum, but none whose checksum is wrong", async () => {
  const { start, temporary } = await replica()
  await start()
  const { marker } = await start({ dataDir: temporary })
  marker.markRecovered()
  await marker.claim()
  const file = join(temporary, String(readdirSync(temporary).find((name) => name.includes(".generation."))))
  const [number, checksum] = readFileSync(file, "utf8").split("\n")
  writeFileSync(file, `${number}\n`)
  expect((await start({ dataDir: temporary })).disk).toBe("intact")
  writeFileSync(file, `${Number(number) + 1}\n${checksum}\n`)
  expect(await start({ dataDir: temporary })).toMatchObject({ disk: "lost", diskLoss: "outdated" })
})

it("starts on an outdated disk while the log is silent, and marks the disk once it answers", async () => {
  const { start, temporary } = await replica()
  await start()
  const { marker } = await start({ dataDir: temporary })
  marker.markRecovered()
  await marker.claim()
  process.kill(server.pid, "SIGSTOP")
  // The server may still answer until the signal has arrived.
  await expect.poll(() => String(execFileSync("ps", ["-o", "stat=", "-p", `${server.pid}`]))).toContain("T")
  const returned = await start().finally(() => process.kill(server.pid, "SIGCONT"))
  expect(returned).toMatchObject({ disk: "intact", isDiskUncompared: true })
  const verdicts: Array<unknown> = []
  await returned.marker.awaitVerdict(
    () => true,
    (verdict) => verdicts.push(verdict),
  )
  expect(verdicts).toEqual([{ _tag: "DiskCompared", isOutdated: true }])
  expect(await start()).toMatchObject({ disk: "lost", diskLoss: "outdated", isDiskUncompared: false })
})

it("counts every restart without a folder as a loss", async () => {
  const { start } = await replica()
  expect((await start({ dataDir: undefined })).disk).toBe("first-start")
  expect((await start({ dataDir: undefined })).disk).toBe("lost")
})

it("applies an override only to the loss that it names", async () => {
  const { start, wipe } = await replica()
  await start()
  wipe()
  expect((await start()).marker.advice).toContain("LOCKSTEP_ACCEPT_DATA_LOSS=d2")
  expect(await start({ acceptedLosses: ["d2"] })).toMatchObject({ disk: "lost", acceptsDataLoss: true })
  wipe()
  expect(await start({ acceptedLosses: ["d2"] })).toMatchObject({ disk: "lost", acceptsDataLoss: false })
})

it("does not treat a purged log as proof of a first start", async () => {
  const { place, start, wipe } = await replica()
  await start()
  wipe()
  await truncateLog(connection, place, 2)
  expect((await start()).disk).toBe("lost")
})

it("counts an empty folder as lost in a group of an earlier release, and an unmarked journal as intact", async () => {
  const { place, start, file } = await replica()
  const stream = `LOG_${place.group}_0`
  const { config } = (await readStreamInfo(connection, stream)) ?? {}
  const metadata = { ...config?.metadata, "lockstep.starts": undefined }
  await connection.nats.request(`$JS.API.STREAM.UPDATE.${stream}`, JSON.stringify({ ...config, metadata }))
  expect((await start({ writesAt: 1 })).disk).toBe("lost")
  rmSync(file("lost-d1"))
  expect((await start()).disk).toBe("intact")
})

/** Corrupts one byte. Each frame is 19 bytes long, with its length at offset 4. */
const flip = (fromEnd: number) => (bytes: Buffer) => bytes.with(-fromEnd, 0x7f)

it.each([
  ["an unfinished write", "intact", (bytes: Buffer) => bytes.subarray(0, -2)],
  ["a damaged record", "lost", flip(1)],
  ["a damaged length of the last record", "lost", flip(14)],
  ["a damaged length of an earlier record", "lost", flip(33)],
  ["an emptied journal", "lost", () => ""],
])("counts %s as %s, also at the next start", async (_name, disk, change) => {
  const { start, file } = await replica()
  await start({ writesAt: 1 })
  writeFileSync(file(".journal"), change(readFileSync(file(".journal"))))
  expect([(await start()).disk, (await start()).disk]).toEqual([disk, disk])
})

it("counts a trimmed journal without its checkpoint as lost", async () => {
  const { start } = await replica()
  await start({ writesAt: 100 })
  expect((await start()).disk).toBe("lost")
})

it("lets an operator mark a restored folder as lost", async () => {
  const { start, file } = await replica()
  await start({ writesAt: 1 })
  renameSync(file(".intact"), file(".intact").replace(/intact$/, "lost"))
  expect((await start()).marker.advice).toContain("LOCKSTEP_ACCEPT_DATA_LOSS=d2")
})
