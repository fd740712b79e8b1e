import { readdirSync, statSync } from "node:fs"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { setTimeout as sleep } from "node:timers/promises"
import { describe, expect, it, onTestFinished, vi } from "vitest"
import type { HostEvent } from "../../src/reports/host-event.ts"
import { CheckpointPersister } from "../../src/storage/checkpoint-persister.ts"
import { Installation } from "../../src/storage/installation.ts"
import { CheckpointStore } from "../../src/storage/store.ts"
import { roomFor } from "../../src/storage/volume.ts"
import {
  checkpointOf,
  downloadOf,
  PLACE,
  rootOf,
  type Rows,
  rowsOf,
  temporaryFolder,
} from "./filled-store.ts"

vi.mock(import("../../src/storage/volume.ts"), { spy: true })

const MIB = 2 ** 20
const soon = { timeout: 30_000 }
const [OLD, NEW] = [rowsOf(1000, 32_000, "old"), rowsOf(1000, 32_000, "new")]
const STATE_BYTES = 32_000_000

function bytesIn(folder: string): number {
  return readdirSync(folder).reduce((sum, name) => sum + statSync(join(folder, name)).size, 0)
}

/** Opens a persister on a volume of twice the state's size, after writing `own` to it. */
function open(own?: Rows, folder = temporaryFolder()) {
  const store = new CheckpointStore(folder, PLACE)
  if (own !== undefined) store.write(checkpointOf(1, own))
  store.close()
  vi.mocked(roomFor).mockImplementation(() => (7 / 8) * 2 * STATE_BYTES - bytesIn(folder))
  const events: Array<HostEvent> = []
  const persister = new CheckpointPersister(
    folder,
    PLACE,
    (event) => events.push(event),
    () => undefined,
  )
  onTestFinished(() => persister.close())
  const root = (): string | undefined => persister.restore(({ rows }) => rootOf(rows))
  root()
  return { folder, persister, events, root }
}

/** Downloads and installs `NEW`. Returns the most that the folder has held, and how often the store was emptied. */
function recover({ folder, persister }: ReturnType<typeof open>, { supersedes = true } = {}) {
  const { staged, checkpoint } = downloadOf(9, NEW)
  let [peakBytes, emptied] = [0, 0]
  const measure = (): void => void (peakBytes = Math.max(peakBytes, bytesIn(folder)))
  for (const bucket of staged) {
    if (persister.stage(bucket, { supersedes }) === "emptied") emptied++
    measure()
  }
  // No file shrinks before this call.
  const truncate = vi.spyOn(CheckpointStore.prototype, "truncateWal").mockImplementationOnce(measure)
  expect(persister.holds(checkpoint)).toBe(true)
  persister.install(checkpoint)
  truncate.mockRestore()
  return { peakBytes, emptied }
}

describe("a replica that fetches a checkpoint", { timeout: 120_000 }, () => {
  it("needs little more room than the state", () => {
    const opened = open()
    expect(recover(opened).peakBytes).toBeLessThan(1.1 * STATE_BYTES + 10 * MIB)
    expect([opened.root(), opened.events]).toEqual([rootOf(NEW), []])
  })

  it("gives up its outdated checkpoint if the volume has no room for both", () => {
    const opened = open(OLD)
    const { peakBytes, emptied } = recover(opened)
    expect([emptied, peakBytes < 2 * STATE_BYTES, opened.root()]).toEqual([1, true, rootOf(NEW)])
  })

  it("keeps a checkpoint that may hold writes which the peers lack, and shrinks afterwards", async () => {
    const opened = open(OLD)
    expect(recover(opened, { supersedes: false }).emptied).toBe(0)
    await expect.poll(() => bytesIn(opened.folder), soon).toBeLessThan(1.2 * STATE_BYTES)
    expect(opened.root()).toBe(rootOf(NEW))
  })

  it("deletes its damaged database if the volume has no room for both", () => {
    const opened = open(OLD)
    opened.persister.putAside(1, "damaged")
    expect(recover(opened).peakBytes).toBeLessThan(2 * STATE_BYTES)
    expect(readdirSync(opened.folder).filter((name) => name.includes("damaged"))).toEqual([])
    expect(opened.events.at(-1)).toMatchObject({ error: expect.stringMatching(/damaged-at-.*deleted/) })
  })

  it("keeps only the latest copy of each bucket if it has to start over", () => {
    const { folder, persister } = open()
    for (const rows of [OLD, NEW]) for (const bucket of downloadOf(9, rows).staged) persister.stage(bucket)
    expect(bytesIn(folder)).toBeLessThan(1.1 * STATE_BYTES + 10 * MIB)
  })

  it("finishes an installation that a crash has interrupted", () => {
    const folder = temporaryFolder()
    const mixed = new Map([...OLD, ...NEW.entries().take(500)].slice(100))
    const [store, { staged, checkpoint }] = [new CheckpointStore(folder, PLACE), downloadOf(9, mixed)]
    store.write(checkpointOf(1, OLD))
    const held = store.held()
    for (const bucket of staged) if (!held.has(bucket.digest)) store.stage(bucket)
    const realStep = Reflect.get(Installation.prototype, "step")
    let steps = 0
    const crashing = vi.spyOn(Installation.prototype, "step").mockImplementation(function (
      this: Installation,
    ) {
      realStep.call(this)
      if (++steps === 5) throw new Error("the process ends")
    })
    expect(() => store.install(checkpoint)).toThrow("the process ends")
    crashing.mockRestore()
    store.close()
    expect(open(undefined, folder).root()).toBe(rootOf(mixed))
  })
})

it("a store shrinks after a peer has stopped reading its old checkpoint", { timeout: 120_000 }, async () => {
  const { folder, persister } = open(OLD)
  expect([...persister.read("r1", { _tag: "Manifest", seq: 1 })]).toMatchObject([{ _tag: "Manifest" }])
  persister.persist(checkpointOf(2, new Map(), OLD))
  await expect.poll(() => persister.headers.length, soon).toBe(2)
  persister.release(2)
  await sleep(4000)
  expect(bytesIn(folder)).toBeGreaterThan(STATE_BYTES)
  const now = performance.now.bind(performance)
  const later = vi.spyOn(performance, "now").mockImplementation(() => now() + 30_000)
  onTestFinished(() => later.mockRestore())
  await expect.poll(() => bytesIn(folder), { timeout: 15_000 }).toBeLessThan(2 * MIB)
})

it(
  "a store shrinks if a checkpoint is released while it is already shrinking",
  { timeout: 120_000 },
  async () => {
    const { folder, persister } = open(OLD)
    const half = new Map(OLD.entries().take(500))
    for (const [index, changes] of [checkpointOf(2, half, OLD), checkpointOf(3, new Map(), half)].entries()) {
      persister.persist(changes)
      await expect.poll(() => persister.headers.length, soon).toBe(index + 2)
    }
    const shrinking = vi.spyOn(CheckpointStore.prototype, "shrinking").mockImplementationOnce(function* () {
      persister.release(3)
      for (const untilMs = performance.now() + 4000; performance.now() < untilMs;) yield
    })
    onTestFinished(() => shrinking.mockRestore())
    persister.release(2)
    await expect.poll(() => bytesIn(folder), { timeout: 20_000 }).toBeLessThan(2 * MIB)
  },
)

it.each(["this version", "an earlier version"])(
  "a store of %s shrinks once its rows are deleted",
  { timeout: 120_000 },
  async (version) => {
    const folder = temporaryFolder()
    const store = new CheckpointStore(folder, PLACE)
    store.write(checkpointOf(1, OLD))
    store.close()
    if (version === "an earlier version") {
      using database = new DatabaseSync(store.file)
      database.exec(`ALTER TABLE checkpoint DROP COLUMN checksum; ALTER TABLE row RENAME TO newer;
        CREATE TABLE row (bucket INTEGER NOT NULL, id TEXT NOT NULL, seq INTEGER NOT NULL, bytes BLOB,
          PRIMARY KEY (bucket, id, seq)) WITHOUT ROWID;
        INSERT INTO row SELECT * FROM newer; DROP TABLE newer; PRAGMA auto_vacuum = NONE; VACUUM`)
    }
    const { persister, events, root } = open(undefined, folder)
    expect(root()).toBe(rootOf(OLD))
    const left = new Map(OLD.entries().take(10))
    persister.persist(checkpointOf(2, left, OLD))
    await expect.poll(() => persister.headers.length, soon).toBe(2)
    persister.release(2)
    await expect.poll(() => bytesIn(folder), soon).toBeLessThan(2 * MIB)
    expect([root(), events]).toEqual([rootOf(left), []])
    using database = new DatabaseSync(store.file, { readOnly: true })
    expect(database.prepare("PRAGMA auto_vacuum").get()).toEqual({ auto_vacuum: 2 })
  },
)

it("a large store that is nearly empty is copied, and loses no write", { timeout: 120_000 }, async () => {
  const large = rowsOf(10_000, 32_000, "old")
  const { folder, persister, events, root } = open(large)
  vi.mocked(roomFor).mockReturnValue(STATE_BYTES)
  const [left, later] = [new Map(large.entries().take(10)), new Map(large.entries().take(5))]
  const shrinking = vi.spyOn(CheckpointStore.prototype, "shrinking")
  const rewriting = vi.spyOn(CheckpointStore.prototype, "rewrite")
  onTestFinished(() => [shrinking, rewriting].forEach((spy) => spy.mockRestore()))
  rewriting.mockImplementationOnce(function (this: CheckpointStore) {
    persister.persist(checkpointOf(3, later, left))
    return this.rewrite()
  })
  persister.persist(checkpointOf(2, left, large))
  await expect.poll(() => persister.headers.length, soon).toBe(2)
  persister.release(2)
  await expect.poll(() => bytesIn(folder), soon).toBeLessThan(2 * MIB)
  expect(shrinking).not.toHaveBeenCalled()
  await expect.poll(() => persister.headers.at(-1)?.seq, soon).toBe(3)
  expect([root(), events]).toEqual([rootOf(later), []])
  const file = readdirSync(folder).find((name) => name.endsWith(".sqlite")) ?? ""
  using database = new DatabaseSync(join(folder, file), { readOnly: true })
  expect(database.prepare("PRAGMA auto_vacuum").get()).toEqual({ auto_vacuum: 2 })
})
