import { afterAll, expect, it } from "vitest"
import { counter, Deployed } from "./deployed.ts"

const KEY = String.raw`[-i, "it's \u001B[2J"]`
const ARRAY = counter({
  fields: "lines = []",
  add: "for (let i = 0; i < 500; i++) this.lines.push(amount); return this.lines.length",
})
const withTable = (result: string): string =>
  counter({
    before: 'import { Table } from "lockstep"',
    fields: "lines = new Table(); notes = new Table()",
    add: `for (let i = 0; i < 500; i++) this.lines.set(-1 - this.lines.size, amount)
      for (let i = 0; i < 25; i++) this.notes.set(${KEY}, { text: "line\\nbreak" })
      return ${result}`,
    version: `version: 2, migrations: { 1: ({ lines }) => ({
      lines: new Table(lines.map((line, i) => [-1 - i, line])), notes: new Table() }) }`,
  })

const group = new Deployed(ARRAY)
afterAll(() => group[Symbol.asyncDispose]())

it(
  "upgrades a signed group from an array to a table, and pages through it",
  { timeout: 480_000 },
  async () => {
    await group.render({ partitions: 2 })
    group.supervisor.start()
    await group.succeed("apply")
    await using caller = await group.caller()
    expect(await caller.add("ada")).toBe(500)
    expect(await group.upgrade(withTable("this.lines.size")).ended).toMatchObject({
      code: 0,
      stdout: expect.stringContaining("Counter.add: 0 of 1 differ"),
    })
    expect(await caller.add("ada")).toBe(1000)
    expect(await group.upgrade(withTable("this.lines.size + this.lines.get(-1)")).ended).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/voted +1000\s+new +1001\n/),
    })

    const first = await group.succeed("inspect", "Counter", "ada")
    expect(first).toContain("  lines: Table with 1,000 entries\n    -1000 => 1\n")
    expect(first).toContain(
      "    -981 => 1\n    Next: lockstep inspect Counter ada --table lines --after=-981\n",
    )
    expect(first).toContain(String.raw`--table notes --after '[-5,"it'\''s \u001b[2J"]'`)
    const inspect = (...flags: ReadonlyArray<string>) =>
      group.project.run("inspect", "Counter", "ada", ...flags)
    expect((await inspect("--table", "lines", "--after=-981")).stdout).toContain("entries\n    -980 => 1\n")
    const last = await inspect("--table", "notes", "--after", String.raw`[-2,"it's \u001b[2J"]`)
    expect(last.stdout.split("\n").slice(4)).toEqual([
      "  notes: Table with 25 entries",
      String.raw`    [-1,"it's \u001b[2J"] => { text: 'line\nbreak' }`,
      String.raw`    [0,"it's \u001b[2J"] => { text: 'line\nbreak' }`,
      "",
    ])
    for (const [flags, reason] of [
      [["--table", "toString"], 'has no table "toString"'],
      [["--table", "lines", "--after", "tea"], "write it as JSON"],
      [["--after", "1"], "add --table"],
    ] as const)
      expect(await inspect(...flags)).toMatchObject({ code: 2, stderr: expect.stringContaining(reason) })
  },
)
