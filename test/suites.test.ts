import { execFileSync } from "node:child_process"
import { existsSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { CHOSEN, filesOf, isLong, SUITES, TEST_FILES } from "../infra/vitest/suites.ts"
import { merge, timeOf } from "../infra/vitest/times.ts"
import { root } from "./source.ts"

const cpuSecondsOf = (files: ReadonlyArray<string>) =>
  files.reduce((sum, file) => sum + timeOf(file).cpuSeconds, 0)

describe("the suites", () => {
  it("hold every test file of the repository exactly once", () => {
    const args = ["ls-files", "--cached", "--others", "--exclude-standard", "*.test.ts", ":!*.hosts.test.ts"]
    const listed = execFileSync("git", args, { cwd: root, encoding: "utf8" }).trim().split("\n")
    const files = listed.filter((file) => existsSync(join(root, file)))
    expect(SUITES.flatMap(filesOf).toSorted()).toEqual(files.toSorted())
  })

  it("each fit into ten minutes of two cores", () => {
    expect(SUITES.filter((suite) => cpuSecondsOf(filesOf(suite)) > 1200)).toEqual([])
  })

  it("each have a row in CONTRIBUTING.md", () => {
    const page = readFileSync(join(root, "CONTRIBUTING.md"), "utf8")
    expect(SUITES.filter((suite) => !page.includes(`\n| \`${suite}\``))).toEqual([])
  })
})

describe("the two faster tiers", () => {
  const [edit, ci] = [filesOf("edit"), filesOf("ci")]

  it("run every quick file exactly once", () => {
    expect([...edit, ...ci.filter((file) => !isLong(file))].toSorted()).toEqual(filesOf("quick").toSorted())
  })

  it("choose only files that exist", () => {
    expect([...CHOSEN.edit, ...CHOSEN.ci].filter((file) => !TEST_FILES.includes(file))).toEqual([])
  })

  it("stay within their budgets", () => {
    expect(cpuSecondsOf(edit)).toBeLessThan(240)
    expect(cpuSecondsOf(ci.filter(isLong))).toBeLessThan(1100)
  })
})

const times = (seconds: Record<string, number>) =>
  new Map(Object.entries(seconds).map(([file, cpuSeconds]) => [file, { cpuSeconds, wallSeconds: 1 }]))

it("takes new and changed times from a faster machine, and ignores noise", () => {
  const known = times({ unmeasured: 5, steady: 100, grown: 10 })
  expect(merge(known, times({ steady: 45, grown: 10, added: 3 }))).toEqual(
    times({ unmeasured: 5, steady: 100, grown: 20, added: 6 }),
  )
})
