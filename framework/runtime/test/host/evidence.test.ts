import { spawn } from "node:child_process"
import { once } from "node:events"
import { existsSync, mkdtempSync, readdirSync, rmSync, statSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { DatabaseSync } from "node:sqlite"
import { setTimeout as sleep } from "node:timers/promises"
import { GroupName, Partition, ReplicaId } from "@lockstep/core"
import { expect, it, onTestFinished, vi } from "vitest"
import { CheckpointStore } from "../../src/storage/store.ts"
import { fsyncPath } from "../../src/storage/synced.ts"

vi.mock("../../src/storage/synced.ts", { spy: true })

const HOOKS = new URL("../../../../infra/scripts/ts-hooks.mjs", import.meta.url).href
const PROGRAM = new URL("evidence-program.ts", import.meta.url).pathname

it(
  "a copy of a diverged store is complete or absent, whenever the process is killed",
  { timeout: 60_000 },
  async () => {
    const folder = mkdtempSync(join(tmpdir(), "lockstep-evidence-"))
    const start = () => {
      const sources = ["--conditions=@lockstep/source", "--import", HOOKS]
      const child = spawn(process.execPath, [...sources, PROGRAM, folder], {
        stdio: ["ignore", "ignore", "inherit"],
      })
      onTestFinished(() => void child.kill("SIGKILL"))
      return { child, ended: once(child, "exit") }
    }
    onTestFinished(() => rmSync(folder, { recursive: true }))
    const copy = join(folder, "g-0-r0.sqlite.diverged-at-1")
    const begun = () =>
      readdirSync(folder).some((name) => name.includes("diverged") && sizeOf(join(folder, name)) > 100_000)

    const first = start()
    while (!begun() && first.child.exitCode === null) await sleep(1)
    first.child.kill("SIGKILL")
    await first.ended
    expect(existsSync(copy) ? rowsOf(copy) : 400).toBe(400)

    expect(await start().ended).toEqual([0, null])
    expect(rowsOf(copy)).toBe(400)
    expect(readdirSync(folder).filter((name) => name.endsWith(".new"))).toEqual([])
  },
)

it("a copy of a diverged store is synced before the rename, and its folder after it", () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-evidence-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  const of = { group: GroupName("g"), replica: ReplicaId("r0"), partition: Partition(0), logId: "log" }
  const store = new CheckpointStore(folder, of)
  onTestFinished(() => store.close())
  const synced: Array<readonly [file: string, hasItsName: boolean]> = []
  const copy = join(folder, "g-0-r0.sqlite.diverged-at-1")
  vi.mocked(fsyncPath).mockImplementation((file) => void synced.push([file, existsSync(copy)]))
  expect(store.copy("diverged-at-1")).toBe(copy)
  expect(synced).toEqual([
    [`${copy}.new`, false],
    [folder, true],
  ])
})

function sizeOf(file: string): number {
  return statSync(file, { throwIfNoEntry: false })?.size ?? 0
}

function rowsOf(file: string): unknown {
  const database = new DatabaseSync(file, { readOnly: true })
  try {
    return database.prepare("SELECT count(*) AS rows FROM row").get()?.["rows"]
  } finally {
    database.close()
  }
}
