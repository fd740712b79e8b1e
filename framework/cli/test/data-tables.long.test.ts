import { readFileSync } from "node:fs"
import { connectDynamic, type DynamicClient } from "lockstep/dynamic"
import { beforeAll, describe, expect, it, vi } from "vitest"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

const SOURCE = `import * as l from "lockstep"
const values = [l.valueClass(URL, { name: "Link", encode: ({ href }) => href, decode: (text) => new URL(text) })]
const account = () => class {
  lines = new l.Table()
  balance = 0
  odd = new l.Table()
  none = new l.Table()
  fill(count) {
    for (let i = 0; i < count; i++) this.lines.set(i, { amount: i, note: "line " + i })
    this.odd.set(["a", 1], [new URL("a:b"), 5n]).set("\\0😀", Buffer.of(1)).set(-0.5, null).set("", { value: 1 })
  }
  drop(key) { this.lines.delete(key) }
  read() { return [this.balance, [...this.lines], [...this.odd], this.none.size] }
}
function actor(type, name, mode, options) {
  for (const method of ["fill", "drop", "read"])
    (method === "read" ? l.Query : l.Command)()(type.prototype, method, Object.getOwnPropertyDescriptor(type.prototype, method))
  l.Replicated({ name, version: 3, mode, values, migrations, ...options })(type)
  return type
}
const migrations = {
  1: ({ list }) => ({ rows: new l.Table(list.entries()) }),
  2: ({ rows }) => ({ lines: rows, balance: 2, odd: new l.Table(), none: new l.Table() }),
}
export const actors = [
  actor(account(), "bank/Voting", l.stateMachine({ faults: 1, faultModel: "byzantine" })),
  actor(account(), "Backed", l.primaryBackup({ replication: "synchronous" }), { group: "backed" }),
]`
const CLASSES = ["bank/Voting", "Backed"]
const KEYS = ["ada", "bob", "{a}cy"]

describe("the tables of a signed project with two partitions", () => {
  let bank: Deployed
  let client: DynamicClient
  let exported: string
  const connect = () => {
    const login = connectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")), "caller-shop")
    return connectDynamic({ ...login, group: "bank", limits: { deadlineMs: 60_000 } })
  }
  const call = async (type: string, key: string, method: string, ...args: Array<unknown>) =>
    (await client.call(type, key, method, args)).result
  const sql = async (...args: Array<string>) => JSON.parse(await bank.succeed("sql", "--json", ...args))
  const load = (lines: string | ReadonlyArray<object>, ...flags: Array<string>) => {
    const running = bank.project.start("import", "-", ...flags)
    running.child.stdin.end(
      typeof lines === "string" ? lines : lines.map((one) => JSON.stringify(one)).join("\n"),
    )
    return running.ended
  }
  const copiesOf = (key: string) =>
    exported
      .split("\n")
      .filter((line) => line.includes('"key":"ada"'))
      .join("\n")
      .replaceAll('"key":"ada"', `"key":"${key}"`)

  beforeAll(async () => {
    await using stack = new AsyncDisposableStack()
    bank = stack.use(new Deployed(SOURCE))
    await bank.render({ partitions: 2, tags: true })
    bank.supervisor.start()
    await bank.succeed("apply")
    client = stack.use(await connect())
    for (const type of CLASSES)
      for (const key of KEYS) await call(type, key, "fill", key === "bob" ? 2 : 2500)
    await bank.succeed("backup", "bank.backup")
    exported = await bank.succeed("export")
    const kept = stack.move()
    return () => kept.disposeAsync()
  }, 240_000)

  it("queries the entries, live and in a backup", async () => {
    const query = `select key, count(*) as n, max(amount) as most from "Voting.lines" group by key order by key`
    const rows = KEYS.map((key) => ({ key, n: key === "bob" ? 2 : 2500, most: key === "bob" ? 1 : 2499 }))
    expect([await sql(query), await sql(query, "--from", "bank.backup")]).toEqual([rows, rows])
    const names = (await sql("--from", "bank.backup")).map(({ table }: { table: string }) => table)
    expect(names.join()).toBe(
      "Backed,Backed.lines,Backed.none,Backed.odd,Voting,Voting.lines,Voting.none,Voting.odd",
    )
  })

  it("round-trips the entries in any order of lines, and a repetition changes nothing", async () => {
    const copies = copiesOf("copy").split("\n").toReversed().join("\n")
    expect(await load(copies)).toMatchObject({ code: 0, stdout: "2 actors with 5,008 entries: 2 created.\n" })
    expect((await load(exported)).stdout).toBe("6 actors with 10,028 entries: 6 unchanged.\n")
    for (const type of CLASSES)
      expect(await call(type, "copy", "read")).toStrictEqual(await call(type, "ada", "read"))
  })

  it("keeps a table that differs, unless it is told to overwrite", async () => {
    for (const type of CLASSES) await call(type, "copy", "drop", 3)
    expect(await load(copiesOf("copy"))).toMatchObject({
      code: 3,
      stdout: expect.stringContaining("2 not overwritten"),
    })
    const extra = CLASSES.map((type) => ({ class: type, key: "copy", table: "none", entry: 1, value: 1 }))
    expect((await load(extra)).stdout).toBe("2 actors with 2 entries: 2 changed.\n")
    expect((await load(copiesOf("copy"), "--overwrite")).code).toBe(0)
    for (const type of CLASSES)
      expect(await call(type, "copy", "read")).toStrictEqual(await call(type, "ada", "read"))
  })

  it("finishes a killed import", async () => {
    const lines = Array.from({ length: 20_000 }, (_, entry) => ({ table: "lines", entry, value: entry }))
    const text = [{ state: {}, tables: { lines: lines.length } }, ...lines]
      .map((line) => JSON.stringify({ class: "Voting", key: "long", ...line }))
      .join("\n")
    bank.project.write("long.jsonl", text)
    {
      using _ = bank.project.start("import", "long.jsonl")
      const hasBegun = async () => expect((await client.keys("bank/Voting")).keys).toContain("long")
      await vi.waitFor(hasBegun, { timeout: 120_000, interval: 20 })
    }
    await bank.succeed("import", "long.jsonl")
    expect(await sql(`select count(*) as n from "Voting.lines" where entry = value`)).toEqual([{ n: 20_000 }])
  })

  it("names each bad line, and writes nothing", async () => {
    const entry = { class: "Backed", key: "bad", table: "lines", entry: 1, value: 1 }
    const { code, stderr } = await load([
      entry,
      entry,
      { ...entry, entry: true },
      { ...entry, entry: 2, value: "x".repeat(70_000) },
      { ...entry, table: "balance" },
      { ...entry, entry: 3, value: { $value: ["Link", "a:b"] } },
      { ...entry, entry: 4, value: { $value: ["Link", "?"] } },
      { class: "Backed", key: "bad", state: { lines: [] } },
    ])
    expect([code, ...(stderr.match(/^Line.*/gm) ?? [])]).toEqual([
      3,
      "Line 2: line 1 has the same entry.",
      expect.stringMatching(/^Line 3: a table's key must be/),
      expect.stringMatching(/^Line 4: a table's value exceeds/),
      'Line 5: Backed has no table "balance".',
      expect.stringMatching(/^Line 7: .* of Link rejects/),
      "Line 8: lines must be a Table, but is an array.",
    ])
    const cut = copiesOf("bad").split("\n").slice(0, 100).join("\n")
    expect((await load(cut)).stderr).toMatch(
      /Line 1: "tables" lists 2,500 entries for "lines", but the file has 99/,
    )
    expect((await client.keys("Backed")).keys).not.toContain("bad")
  })

  it("takes an array and the tables of earlier versions through the migrations", async () => {
    const lines = CLASSES.flatMap((type) => [
      { class: type, key: "v1", version: 1, state: { list: ["a"] } },
      { class: type, key: "v2", version: 2, state: {}, tables: { gone: 1, rows: 1 } },
      { class: type, key: "v2", table: "gone", entry: 5, value: "b" },
      { class: type, key: "v2", table: "rows", entry: 0, value: "a" },
    ])
    expect((await load(lines)).stdout).toContain("4 created")
    for (const type of CLASSES)
      for (const key of ["v1", "v2"]) expect(await call(type, key, "read")).toEqual([2, [[0, "a"]], [], 0])
  })

  it("leaves tables alone in an edit", async () => {
    process.env["VISUAL"] = "sed -i s/0/7/"
    const edited = await bank.project
      .run("edit", "Voting", "copy")
      .finally(() => delete process.env["VISUAL"])
    expect(edited).toMatchObject({
      code: 0,
      stderr: expect.stringContaining("as they are: lines, odd, none"),
    })
    expect((await bank.project.run("edit", "Backed", "copy", "lines=[]")).stderr).toContain(
      "leaves tables alone",
    )
    const [, ...tables] = (await call("bank/Voting", "ada", "read")) as Array<unknown> // as `read` returns it
    expect(await call("bank/Voting", "copy", "read")).toEqual([7, ...tables])
  })

  it("takes no page for an actor or a class, and restores the tables of a backup", async () => {
    const { stdout, stderr } = await bank.project.run("doctor")
    expect(stdout + stderr + (await bank.succeed("contract"))).not.toContain("lockstep/Page")
    await bank.succeed("restore", "bank.backup", "--replace")
    await bank.succeed("apply")
    await bank.succeed("export", "--out", "restored.jsonl")
    const restored = readFileSync(bank.project.path("restored.jsonl"), "utf8")
    expect(restored.split("\n").toSorted()).toEqual(exported.split("\n").toSorted())
    await using later = await connect()
    for (const type of CLASSES)
      expect((await later.call(type, "ada", "read", [])).result).toHaveProperty("1.length", 2500)
  })
})
