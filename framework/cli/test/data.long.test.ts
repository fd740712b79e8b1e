import { readFileSync, statSync } from "node:fs"
import { deleteStream, openConnection } from "@lockstep/nats"
import { connectDynamic, type DynamicClient } from "lockstep/dynamic"
import { beforeAll, describe, expect, it, vi } from "vitest"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"
import { counterFiles, startDev } from "./dev-project.ts"
import { Project } from "./program.ts"

const SOURCE = `import * as l from "lockstep"
import { YDoc } from "lockstep/yjs"
const everything = () => ({
  z: [null, undefined, true, -0, NaN, -Infinity, 1e300, 2 ** 60, -(10n ** 30n), "", "\\ud800\\0\\u001b😀"],
  a: new Map([[{ $set: 1 }, new Set([new Date(5), new Uint8Array([1, 2])])]]),
  own: JSON.parse('{"__proto__":{"b":1}}'),
})
const values = [l.valueClass(URL, { name: "Link", encode: ({ href }) => href, decode: (text) => new URL(text) })]
const plain = () => class {
  balance = 7
  owner = ""
  any = null
  fill() { this.any = everything(); this.owner = undefined; this.extra = 1 }
  tangle() { this.any = Object.freeze([(this.extra = [1]), , Buffer.of(1), new URL("a:b")]) }
  add(amount) { return (this.balance += amount) }
  read() { return { ...this } }
}
const merging = () => class {
  balance = new l.PNCounter()
  flag = new l.EWFlag()
  any = new l.LWWRegister()
  unset = new l.LWWRegister()
  several = new l.MVRegister()
  set = new l.ORSet()
  map = new l.ORMap(() => new l.ORMap(() => new l.PNCounter()))
  page = new YDoc()
  fill() {
    this.balance.add(10n ** 20n); this.flag.enable(); this.any.set(everything()); this.several.set([1])
    this.set.add({ a: 1n }); this.map.at(1).at("x").add(0); this.page.doc.getText("t").insert(0, "Hello")
  }
  tangle() { this.any.set([Buffer.of(1), new URL("a:b")]) }
  add(amount) { this.balance.add(amount); return this.balance.value }
  read() {
    return [this.balance.exact, this.flag.value, this.any.value, this.unset.value, this.several.values, this.set.values,
      this.map.get(1)?.get("x")?.value, this.page.doc.getText("t").toString()]
  }
}
function actor(type, name, mode, options) {
  for (const method of ["fill", "tangle", "add", "read"])
    (method === "read" ? l.Query : l.Command)()(type.prototype, method, Object.getOwnPropertyDescriptor(type.prototype, method))
  l.Replicated({ name, version: 1, mode, values, ...options })(type)
  return type
}
const migrations = { 1: ({ cents }) => ({ balance: cents.valueOf() / 100, owner: "", any: null }) }
export const actors = [
  actor(plain(), "bank/Voting", l.stateMachine({ faults: 1, faultModel: "byzantine" }), { version: 2, migrations, messaging: true }),
  actor(plain(), "Backed", l.primaryBackup({ replication: "synchronous" }), { version: 2, migrations, group: "backed" }),
  actor(merging(), "Sites", l.multiMaster({ conflicts: l.crdt(), replicas: 3 }), { group: "sites" }),
  actor(merging(), "Ring", l.leaderless({ n: 3, r: 1, w: 3, conflicts: l.crdt() }), { group: "ring" }),
  actor(plain(), "Latest", l.multiMaster({ conflicts: l.lastWriteWins(), replicas: 3 }), { group: "latest" }),
]`
const CLASSES = ["bank/Voting", "Backed", "Sites", "Ring", "Latest"]

describe("the data of a signed project with two partitions", () => {
  let bank: Deployed
  let client: DynamicClient
  const call = async (type: string, key: string, method: string, ...args: Array<unknown>) =>
    (await client.call(type, key, method, args)).result
  const sql = async (...args: Array<string>) => JSON.parse(await bank.succeed("sql", "--json", ...args))
  const load = (text: string, ...flags: Array<string>) => {
    const running = bank.project.start("import", "-", ...flags)
    running.child.stdin.end(text)
    return running.ended
  }

  beforeAll(async () => {
    await using stack = new AsyncDisposableStack()
    bank = stack.use(new Deployed(SOURCE))
    await bank.render({ partitions: 2, tags: true })
    bank.supervisor.start()
    await bank.succeed("apply")
    const login = connectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")), "caller-shop")
    client = stack.use(await connectDynamic({ ...login, group: "bank", limits: { deadlineMs: 60_000 } }))
    const kept = stack.move()
    return () => kept.disposeAsync()
  }, 240_000)

  it("round-trips every kind of value in all modes, and a repetition changes nothing", async () => {
    for (const type of CLASSES) await call(type, "ada", "fill")
    const exported = await bank.succeed("export")
    const copies = exported.replaceAll('"key":"ada"', '"key":"{a}copy"')
    expect(await load(copies)).toMatchObject({ code: 0, stdout: "5 actors: 5 created.\n" })
    expect(await load(copies + exported)).toMatchObject({ code: 0, stdout: "10 actors: 10 unchanged.\n" })
    for (const type of CLASSES) {
      const original = await call(type, "ada", "read")
      await expect.poll(() => call(type, "{a}copy", "read"), { timeout: 30_000 }).toStrictEqual(original)
    }
  })

  it("names every bad line, also those that only the replicas can find, and writes no good one", async () => {
    const lines = [
      '{"class":"Voting","key":"good","state":{}}',
      '{"class":"Voting","key":"a","state":{"balance":"5"}}',
      '{"class":"Backed","key":"a","version":1,"state":{}}',
      '{"class":"Sites","key":"a","state":{"map":{"a":{"b":0.5}}}}',
      '{"class":"bank/Voting","key":"good","state":{}}',
    ]
    const { code, stderr } = await load(lines.join("\n"))
    expect([code, ...(stderr.match(/^Line.*/gm) ?? [])]).toEqual([
      3,
      "Line 2: balance must be a number, but is a string.",
      "Line 3: Backed: its migration from version 1 to 2 threw TypeError.",
      "Line 4: a value of a value of map must be an integer (PNCounter).",
      "Line 5: line 1 has the same key.",
    ])
    expect((await client.keys("bank/Voting")).keys).not.toContain("good")
  })

  it("finishes a killed import, also three times at once, and overwrites only if told", async () => {
    const rows = Array.from({ length: 600 }, (_, i) =>
      CLASSES.map((type) => `${type};${"k".repeat(240)}${i};2\r\n`),
    )
    bank.project.write("many.csv", `Class;Key;Balance\r\n${rows.flat().join("")}`)
    {
      using _ = bank.project.start("import", "many.csv")
      const hasBegun = async () => expect((await client.keys("Sites")).keys.length).toBeGreaterThan(2)
      await vi.waitFor(hasBegun, { timeout: 180_000, interval: 20 })
    }
    for (const output of await Promise.all([1, 2, 3].map(() => bank.succeed("import", "many.csv"))))
      expect(output).toContain("unchanged")
    const others = `class,key,balance\n${CLASSES.map((type) => `${type},${"k".repeat(240)}0,3\n`).join("")}`
    expect(await load(others)).toMatchObject({ code: 3, stdout: "5 actors: 5 not overwritten.\n" })
    expect(await load(others, "--overwrite")).toMatchObject({ code: 0, stdout: "5 actors: 5 changed.\n" })
    const sums = CLASSES.map((type) => `select sum(balance) as sum from "${type}" where key like 'k%'`)
    expect(await sql(sums.join(" union "))).toEqual([{ sum: 1201 }])
  })

  it("takes one actor back from a backup, and queries an exported file", async () => {
    await bank.succeed("backup", "bank.backup", "--group", "bank")
    await Promise.all([call("bank/Voting", "ada", "add", -100), call("bank/Voting", "{a}copy", "add", 1)])
    await bank.succeed("export", "voting", "--out", "bank.sqlite")
    expect(statSync(bank.project.path("bank.sqlite")).mode & 0o777).toBe(0o600)
    const query = "select key from Voting where balance < 0"
    bank.project.write("wrong.csv", await bank.succeed("sql", "--csv", "--from", "bank.sqlite", query))
    await load(
      await bank.succeed("export", "Voting", "--keys", "wrong.csv", "--from", "bank.backup"),
      "--overwrite",
      "--only",
      "balance",
    )
    expect([
      await call("bank/Voting", "ada", "add", 0),
      await call("bank/Voting", "{a}copy", "add", 0),
    ]).toEqual([7, 8])
  })

  it("edits an actor only if it is unchanged, and logs the edit", async () => {
    expect(await bank.succeed("edit", "Backed", "ada", "balance=9", "--expect", "balance=7")).toContain(
      "balance: 7 → 9",
    )
    bank.project.write("editor.sh", 'sed -i s/\\ 9,/\\ 1,/ "$1"; echo open; read -r _')
    process.env["VISUAL"] = "sh editor.sh"
    using editing = bank.project.start("edit", "Backed", "ada")
    delete process.env["VISUAL"]
    await expect.poll(() => editing.output.stdout, { timeout: 60_000 }).toContain("open")
    await call("Backed", "ada", "add", 1)
    editing.child.stdin.end("\n")
    const { code, stderr } = await editing.ended
    expect([code, await call("Backed", "ada", "add", 0)]).toEqual([3, 10])
    expect(JSON.parse(readFileSync(/Your version is in (.*)/.exec(stderr)?.[1] ?? "", "utf8")).balance).toBe(
      1,
    )
    expect((await bank.project.run("edit", "Latest", "ada", "balance=1")).stderr).toContain(
      "no compare-and-set",
    )
    expect((await bank.project.run("edit", "Backed", "ada", "balance=1", "balance=2")).stderr).toContain(
      '"balance" is given twice',
    )
    const logs = Object.values(bank.supervisor.output).join("")
    expect(logs).toMatch(/"actor-edited".*"type":"[^"]+","fields":\["balance"\]/)
    expect(logs).toMatch(/"actors-imported".*"type":"bank\/Voting","created":1,/)
  })

  it("copies and edits actors with values, holes and shared objects", async () => {
    for (const type of CLASSES.slice(0, 4)) await call(type, "odd", "tangle")
    const linesOf = async (key: string) =>
      (await bank.succeed("export"))
        .split("\n")
        .filter((line) => line.includes(`"key":"${key}"`))
        .join("\n")
    const copies = (await linesOf("odd")).replaceAll('"key":"odd"', '"key":"twin"')
    expect(await load(copies)).toMatchObject({ code: 0, stdout: "4 actors: 4 created.\n" })
    await bank.succeed("edit", "Voting", "twin", "balance=8", "--expect", "extra=[1]")
    process.env["VISUAL"] = "sed -i s/8,/7,/"
    await bank.succeed("edit", "Voting", "twin").finally(() => delete process.env["VISUAL"])
    expect(await linesOf("twin")).toBe(copies)
    expect(await bank.succeed("inspect", "bank/Voting", "twin")).toMatch(
      /<omitted>\('a hole'\).*Link\('a:b'\)/s,
    )
  })

  it("refuses unknown and undecodable values, and Lockstep's own field", async () => {
    const rows = CLASSES.flatMap((type) =>
      ["Link", "Other"].map((key) => JSON.stringify({ class: type, key, any: { $value: [key, "?"] } })),
    )
    const own = '{"class":"Voting","key":"a","state":{"lockstep/answers":1},"unchecked":true}'
    const { code, stderr } = await load([...rows, own].join("\n"))
    expect(code).toBe(3)
    for (const problem of [
      /Line \d+ and 4 more: .*of Link rejects/,
      /4 more: .*no value class "Other"/,
      /Line 11: .*reserves/,
    ])
      expect(stderr).toMatch(problem)
    for (const change of ["lockstep/answers=1", 'any:json={"$value":["Link","?"]}'])
      expect((await bank.project.run("edit", "Voting", "odd", change, "--unchecked")).stderr).toMatch(
        /(reserves|rejects).*Nothing was changed/s,
      )
  })

  it("asks for the type of a field that starts as null, and reads another dialect in all modes", async () => {
    const dump = `class\tkey\tany\tbalance\n${CLASSES.map((type) => `${type}\tdump\t3/25/2024\t\\N\n`).join("")}`
    expect((await load(dump)).stderr).toMatch(/Warning: first in line 2.*--null.*Pass --type any:date/s)
    expect(await load(dump, "--type", "Voting")).toMatchObject({ code: 2 })
    expect(await load(dump, "--type", "any:date", "--dates", "mdy", "--null", "\\N")).toMatchObject({
      code: 0,
    })
    expect((await bank.succeed("export")).match(/"any":\{"\$date":"2024-03-25T00/g)).toHaveLength(5)
    expect((await load('[{"key":"a"},{"key":"a"}]', "--class", "Voting")).stderr).toContain(
      'two rows have the key "a"',
    )
    await bank.succeed("edit", "Voting", "dump", "any=null")
    expect((await bank.project.run("edit", "Voting", "dump", "any=2030-01-31")).stderr).toContain(
      "Call it any:date",
    )
    expect(await bank.succeed("edit", "Voting", "dump", "any:date=2030-01-31")).toContain('null → {"$date"')
  })

  it("stops the check of a file in which nothing is right", async () => {
    bank.project.write("numbers.json", `[${"1,".repeat(1e6)}1]`)
    expect((await bank.project.run("import", "numbers.json")).stderr).toMatch(/in its first 1\d,\d{3} rows/)
  })

  it("warns if a query's file lacks a part of the selected fields", async () => {
    const query = (columns: string) => bank.project.run("sql", "--csv", `select ${columns} from Backed`)
    expect((await query("key, owner")).stderr).toContain("would not restore the field owner of Backed")
    expect((await query("count(*), sum(balance)")).stderr).not.toContain("would not restore")
  })

  it("exports nothing if a group's log is missing", async () => {
    const operator = connectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")), "operator")
    await using connection = await openConnection({ ...operator, name: "test" })
    for (const partition of [0, 1]) await deleteStream(connection, `LOG_backed_${partition}`)
    const { code, stdout, stderr } = await bank.project.run("export")
    expect([code, stdout, stderr]).toEqual([3, "", expect.stringContaining("its log is missing")])
  })
})

it("under lockstep dev, a read migrates actors only on request", { timeout: 120_000 }, async () => {
  const files = counterFiles('stateMachine({ faults: 0, faultModel: "crash" })')
  using project = new Project({ ...files, "counts.csv": "key,count\na,2\n=b,3" })
  await using dev = await startDev(project)
  expect((await project.run("import", "counts.csv", "--class", "Counter")).stderr).toContain(
    "Using lockstep dev",
  )
  const next = "version: 2, migrations: { 1: ({ count }) => ({ count: 100 * count }) }"
  project.write("actors.ts", files["actors.ts"].replace("version: 1", next))
  await dev.waitForOutput("Reloaded")
  expect(await project.run("export", "Counter", "a")).toMatchObject({
    stdout: '{"class":"Counter","key":"a","version":1,"state":{"count":2}}\n',
    stderr: expect.stringContaining("--migrate"),
  })
  const { stdout } = await project.run("sql", "--csv", "--migrate", "select * from Counter order by count")
  expect(stdout).toBe(`key,count\na,200\n"'=b",300\n`)
})
