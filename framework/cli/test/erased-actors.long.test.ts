import { appendFileSync, cpSync, globSync, readFileSync, writeFileSync } from "node:fs"
import { basename } from "node:path"
import { GroupName, Partition } from "@lockstep/core"
import { openConnection, truncateLog, updateStream } from "@lockstep/nats"
import { connectDynamic } from "lockstep/dynamic"
import { expect, it } from "vitest"
import { connectionOptionsOf, operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

// A group with erasure coding keeps the rules that its log names while a voter is down, but not for a class with `values`.
const SOURCE = `import * as l from "lockstep"
const mode = l.stateMachine({ faults: 1, faultModel: "byzantine", checkpoints: l.erasureCoded({ data: 2, parity: 1 }) })
export const actors = [{ name: "Old" }, { name: "New", values: [] }].map((options) => {
  class Account {
    balance = 0
    notes = []
    add(cents) { return (this.balance += cents) }
    skip() { this.notes[3] = "closed" }
    grow() { this.text = "x".repeat(1_200_000) }
    length() { return this.text.length }
    note() { this.notes = [new (class Fee { cents = 3 })(), ...Array(300).fill(0)] }
  }
  for (const name of ["add", "grow", "length", "note", "skip"]) l.Command()(Account.prototype, name, Object.getOwnPropertyDescriptor(Account.prototype, name))
  l.Replicated({ ...options, version: 1, mode })(Account)
  return Account
})`
const REPLICAS = ["replica-r0", "replica-r1"]

/**
 * Lets the replicas stand in for those of 0.2.0. Today's execute a log of rules 4, but answer no call in it. They would
 * also take a checkpoint when they agree on their code, before this test has given the log those rules.
 */
function answerUnderEarlierRules({ project }: Deployed): void {
  for (const [name, answer] of Object.entries({ readsWireForm: true, agreesOnCode: false })) {
    const check = new RegExp(`(function ${name}\\(semantics\\) \\{\\s+return )semantics >= \\d`)
    const files = globSync(project.path("deploy/**/lockstep/dist/**/*.js")).filter((file) =>
      check.test(readFileSync(file, "utf8")),
    )
    expect(files).not.toEqual([])
    for (const file of files) writeFileSync(file, readFileSync(file, "utf8").replace(check, `$1${answer}`))
  }
}

it("foresees, names and rescues an actor that execution rules 4 erase, and reports a salvage", async () => {
  await using bank = new Deployed(SOURCE)
  await bank.render({ env: { LOCKSTEP_ACCEPT: "unrecorded-code" } })
  answerUnderEarlierRules(bank)
  bank.supervisor.start()
  await bank.succeed("apply")
  await bank.supervisor.stop("replica-r2")
  const file = bank.project.path("lockstep.yaml")
  const restart = async () => {
    await Promise.all(REPLICAS.map((name) => bank.supervisor.stop(name)))
    bank.supervisor.start(...REPLICAS)
    await expect.poll(async () => (await bank.survey()).silent, { timeout: 60_000 }).toEqual(["r2"])
  }
  await using connection = await openConnection({
    ...operatorConnectionOptionsOf(readManifest(file)),
    name: "test",
  })
  await updateStream(connection, "LOG_bank_0", (config) => ({
    ...config,
    metadata: { ...config.metadata, "lockstep.semantics": "4" },
  }))
  await restart()
  const login = connectionOptionsOf(readManifest(file), "caller-shop")
  await using client = await connectDynamic({ ...login, group: "bank", limits: { deadlineMs: 60_000 } })
  const add = async (type: string, cents: number) => (await client.call(type, "ada", "add", [cents])).result
  for (const type of ["Old", "New"]) await add(type, 100)
  await bank.succeed("backup", "before.backup")
  await client.call("Old", "ada", "note", [])
  const pay = async () => (await client.call("Old", "ada", "add", [20], { idempotencyKey: "order" })).result
  await pay()

  const foreseen = await bank.succeed("rescue")

  await client.call("New", "ada", "note", [])
  expect((await bank.project.run("backup", "after.backup")).stderr).toContain("lacks 1 erased actor")
  const replace = (...flags: Array<string>) => bank.project.run("restore", "--replace", "--dry-run", ...flags)
  expect(await replace("after.backup")).toMatchObject({
    code: 3,
    stderr: expect.stringContaining("only copy"),
  })
  expect(await replace("after.backup", "--accept-erasure")).toMatchObject({ code: 0 })
  await restart()
  await expect(add("Old", 5)).rejects.toMatchObject({ code: "StateUnsupported" })
  const { stdout: findings } = await bank.project.run("doctor")
  for (const found of [
    "still follows the execution rules",
    'has erased Old "ada"',
    'a value of New "ada" was not data',
  ])
    expect(findings.replaceAll(/\s+/g, " ")).toContain(found)

  expect(await bank.project.run("rescue", "--from", "after.backup")).toMatchObject({ code: 1, stdout: "" })
  const rescued = foreseen.replace(',"foreseen":true', "")
  expect([await bank.succeed("rescue"), await bank.succeed("rescue", "--from", "before.backup")]).toEqual([
    rescued,
    rescued,
  ])
  bank.project.write("foreseen.jsonl", foreseen)
  bank.project.write("rescued.jsonl", rescued)
  expect((await bank.project.run("import", "rescued.jsonl")).stderr).toContain("Start all its voters")

  const files = () => globSync(bank.project.path("**/*.erased-1")).filter((one) => !one.includes("saved"))
  const collect = () => files().forEach((one) => cpSync(one, bank.project.path(`saved/${basename(one)}`)))
  appendFileSync(files().find((one) => basename(one).split(".").length === 3) ?? "", "\ntorn li")
  collect()

  // The log loses these calls, so only the replicas' files have them.
  await client.call("Old", "bob", "add", [7])
  await client.call("Old", "bob", "grow", [])
  await client.call("Old", "bob", "skip", [])
  await bank.succeed("backup", "upgrade.backup")
  bank.supervisor.start("replica-r2")
  await bank.succeed("apply")
  const lastSeq = (await bank.survey()).logs[0]?.lastSeq ?? NaN
  expect((await bank.project.run("import", "foreseen.jsonl")).stderr).toContain("before the erasure")
  bank.project.write("restored.jsonl", foreseen.replace("foreseen", "beforeRestore"))
  expect((await bank.project.run("import", "restored.jsonl")).stderr).toContain(
    "before the group was restored",
  )
  await bank.succeed("import", "rescued.jsonl")
  for (const flag of ["--ignore-version", "--skip=balance"])
    expect((await bank.project.run("import", "--overwrite", flag, "rescued.jsonl")).stderr).toContain(
      "a rescued row needs",
    )
  expect([await pay(), await add("Old", 1), await add("New", 1)]).toEqual([120, 121, 101])
  expect(await bank.succeed("import", "--overwrite", "foreseen.jsonl")).toContain("1 not erased")
  expect(JSON.parse(await bank.succeed("rescue")).key).toBe("bob") // the imported actor is left out
  await client.call("Old", "ada", "skip", [])
  await bank.succeed("backup", "adopted.backup")
  await truncateLog(connection, { group: GroupName("bank"), partition: Partition(0) }, lastSeq)
  expect((await bank.project.run("rescue", "--from", "before.backup")).stderr).toMatch(
    /no longer has entry[^]*"bob" is erased/,
  )
  const from = ["--from", "saved"]
  expect(await bank.project.run("rescue", ...from)).toMatchObject({
    stdout: "",
    stderr: expect.stringContaining("could be outdated"),
  })
  collect()
  expect(await bank.project.run("rescue")).toMatchObject({ code: 1, stdout: "" })
  const saved = await bank.succeed("rescue", ...from)
  expect(JSON.parse(saved)).toMatchObject({ key: "bob", state: { balance: 7 } })
  bank.project.write("saved.jsonl", saved)
  await bank.succeed("import", "saved.jsonl")
  expect([(await client.call("Old", "bob", "add", [1])).result, await add("Old", 1)]).toEqual([8, 122])
  expect((await client.call("Old", "bob", "length", [])).result).toBe(1_200_000)
  await bank.succeed("backup", "rescued.backup")
  expect(await bank.succeed("rescue", ...from)).toBe("")
}, 800_000)
