import { existsSync, globSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { BUSY, orderTestFiles, TIMED, WAITING } from "../infra/vitest/schedule.ts"
import { root } from "./source.ts"

describe("the order of the test files", () => {
  it("names only files that exist", () => {
    expect([...BUSY, ...WAITING, ...TIMED].filter((path) => !existsSync(join(root, path)))).toEqual([])
  })

  it("runs every file exactly once, the longest first and those with time limits last", () => {
    const files = globSync("{framework/*/test,test}/**/*.test.ts", { cwd: root })
    const ordered = orderTestFiles(files)
    expect(ordered.toSorted()).toEqual(files.toSorted())
    expect(ordered.slice(0, 2)).toEqual([BUSY[0], WAITING[0]])
    expect(ordered.at(-1)).toContain(TIMED.at(-1))
  })
})
