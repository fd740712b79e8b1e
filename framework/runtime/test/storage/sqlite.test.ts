import { globSync, mkdtempSync, readFileSync, rmSync } from "node:fs"
import { tmpdir } from "node:os"
import { join } from "node:path"
import { expect, it, onTestFinished } from "vitest"
import { openDatabase } from "../../src/storage/database.ts"

it("a new and a reopened database flush the drive's cache on macOS", () => {
  const folder = mkdtempSync(join(tmpdir(), "lockstep-sqlite-"))
  onTestFinished(() => rmSync(folder, { recursive: true }))
  for (const _ of ["new", "reopened"]) {
    using database = openDatabase(join(folder, "store.sqlite"), "small")
    for (const name of ["fullfsync", "checkpoint_fullfsync"])
      expect(database.prepare(`PRAGMA ${name}`).get()).toEqual({ [name]: 1 })
  }
})

it("every module that opens a database sets these options", () => {
  const cwd = join(import.meta.dirname, "../../../..")
  const texts = globSync("{framework,services}/*/src/**/*.ts", { cwd }).map((path) => ({
    path,
    text: readFileSync(join(cwd, path), "utf8"),
  }))
  const opening = texts.filter(({ text }) => /new .*DatabaseSync/.test(text))
  expect(opening.length).toBeGreaterThan(0)
  expect(opening.filter(({ text }) => !text.includes("FULL_FSYNC_SQL")).map(({ path }) => path)).toEqual([])
})
