import { readdirSync, utimesSync } from "node:fs"
import { Readable } from "node:stream"
import { describe, expect, it } from "vitest"
import { openDestination } from "../src/backup/destination.ts"
import { checkBackups } from "../src/doctor/backups.ts"
import { Project } from "./program.ts"

const ARCHIVE = "lockstep backup 1\n"
const FLAGS = { file: undefined, to: undefined, keep: undefined, groups: [], timeoutMs: 1000 }

describe("a backup into a folder", () => {
  it("keeps itself and the newest of its own archives, and every other file", async () => {
    const kept = {
      "bank-29990102T000000Z.backup": ARCHIVE,
      "bank-20200101T000000Z.backup": "not an archive",
      "bank-20200102T000000Z.backup.0123abcd.partial": ARCHIVE,
      "bank-eu-20200101T000000Z.backup": ARCHIVE,
      "bank.billing-20200101T000000Z.backup": ARCHIVE,
      "bank-before-upgrade.backup": ARCHIVE,
    }
    const abandoned = "bank-20200103T000000Z.backup.0123abcd.partial"
    using project = new Project()
    for (const [name, text] of Object.entries({
      ...kept,
      [abandoned]: "",
      "bank-29990101T000000Z.backup": ARCHIVE,
    }))
      project.write(`to/${name}`, text)
    utimesSync(project.path(`to/${abandoned}`), 0, 0)
    const before = readdirSync(project.path("to"))
    const destination = await openDestination("bank", { ...FLAGS, to: project.path("to"), keep: 2 })
    await destination.write(Readable.from([]))
    const added = readdirSync(project.path("to")).filter((name) => !before.includes(name))
    await destination.finish()
    expect(added).toEqual([expect.stringMatching(/^bank-\d{8}T\d{6}Z\.backup$/)])
    expect(new Set(readdirSync(project.path("to")))).toEqual(new Set([...Object.keys(kept), ...added]))
  })

  it("removes nothing if the new archive cannot be read back", async () => {
    using project = new Project({ "to/bank-20200101T000000Z.backup": ARCHIVE })
    const destination = await openDestination("bank", { ...FLAGS, to: project.path("to"), keep: 1 })
    await expect(destination.finish()).rejects.toThrow("cannot be read")
    expect(readdirSync(project.path("to"))).toHaveLength(1)
  })

  it.each([{}, { file: "a", to: "b" }, { file: "a", keep: 1 }, { to: "b", keep: 0 }])(
    "refuses the flags %j",
    async (flags) => {
      await expect(openDestination("bank", { ...FLAGS, ...flags })).rejects.toMatchObject({ kind: "usage" })
    },
  )
})

describe("the doctor's check of backups", () => {
  const HOUR_MS = 3_600_000
  it.each([
    [undefined, undefined, []],
    [1, undefined, [{ found: "no backup of group bank is recorded", isWarning: true }]],
    [1, 2, [{ note: expect.stringContaining("2 hours old") }]],
    [1, 3, [{ found: expect.stringContaining("3 hours old"), isWarning: true }]],
    [undefined, 8 * 24, [{ found: expect.stringContaining("8 days old"), isWarning: true }]],
  ])("judges a schedule of %s hours and an age of %s hours", (every, age, expected) => {
    const times = new Map([["bank", age && -age * HOUR_MS]])
    expect(checkBackups(times, { everyMs: every && every * HOUR_MS, nowMs: 0 })).toMatchObject(expected)
  })
})
