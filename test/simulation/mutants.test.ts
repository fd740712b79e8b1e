import { globSync, readFileSync } from "node:fs"
import { join } from "node:path"
import { describe, expect, it } from "vitest"
import { MUTANTS } from "./mutants.ts"

describe("the list of mutants", () => {
  const names = MUTANTS.map(({ name }) => name)
  const bugs = MUTANTS.map(({ bug }) => bug)

  it("has at least twenty entries, with unique names and bugs", () => {
    expect(MUTANTS.length).toBeGreaterThanOrEqual(20)
    expect([new Set(names).size, new Set(bugs).size]).toEqual([MUTANTS.length, MUTANTS.length])
  })

  it("gives each mutant a kebab-case name and a description", () => {
    expect(names.filter((name) => !/^[a-z]+(-[a-z]+)*$/.test(name))).toEqual([])
    expect(bugs.filter((bug) => bug.trim() === "")).toEqual([])
  })

  it("includes every mutant in the *mutants.ts files", () => {
    const files = globSync("*mutants.ts", { cwd: import.meta.dirname })
    const text = files.map((file) => readFileSync(join(import.meta.dirname, file), "utf8")).join("\n")
    const written = [...text.matchAll(/^ +name: "(.+)",$/gm)]
    expect(written.map(([, name = ""]) => name).toSorted()).toEqual(names.toSorted())
  })
})
