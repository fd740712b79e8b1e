import { appendFileSync, cpSync, globSync, mkdirSync, rmSync } from "node:fs"
import { basename } from "node:path"
import { GroupName, Partition } from "@lockstep/core"
import { describeGroup, openConnection, truncateLog, updateStream } from "@lockstep/nats"
import {
  type GroupStatusSnapshot,
  votingPartitionsOf,
  watchForErasures,
  record,
} from "@lockstep/operator/readers"
import type { Failure } from "@lockstep/operator/text"
import { connectDynamic } from "lockstep/dynamic"
import { expect, it, onTestFinished } from "vitest"
import { Deployment } from "../src/deployment/deployment.ts"
import { connectionOptionsOf, operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { findErasures } from "../src/rescue/rescue.ts"
import { RescueSources } from "../src/rescue/sources.ts"
import { checkErasures } from "../src/upgrade/erasure-check.ts"
import { rescuingErased } from "../src/upgrade/erasure-watch.ts"
import type { GroupUpgrade } from "../src/upgrade/plan.ts"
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

it("foresees, names and rescues an actor that execution rules 4 erase, and reports a salvage", async () => {
  await using bank = new Deployed(SOURCE)
  await bank.render()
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

  await using groups = await Deployment.openAll(await Deployment.readProject(file), 60_000)
  const asOld = (survey: GroupStatusSnapshot) => ({
    ...survey,
    replicas: survey.replicas.map((one) => Object.assign(one, { salvages: undefined })),
  })
  const [deployment, before] = [groups[0], asOld(await bank.survey())]
  const upgrade = { deployment, before, label: "", candidate: deployment?.classes } as unknown as GroupUpgrade
  await expect(checkErasures(upgrade, undefined)).rejects.toThrow(
    /erases 1 actor.*Old "ada" \(state\.notes\[0\] is an instance of Fee/,
  )
  const foreseen = await bank.succeed("rescue")

  await client.call("New", "ada", "note", [])
  const group = { connection, group: "bank", mode: upgrade.deployment.classes.mode }
  const endWatch = await watchForErasures(group, async () => asOld(await bank.survey()))
  expect((await bank.project.run("backup", "after.backup")).stderr).toContain("lacks 1 erased actor")
  const erasure = await endWatch?.().catch((cause: Failure) => cause)
  expect(erasure?.message).toContain("has erased 1 actor of group bank")
  const recording = /--from (\S+)/.exec(erasure?.next ?? "")?.[1] ?? ""
  onTestFinished(() => rmSync(recording, { recursive: true }))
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
  expect(globSync(`${recording}/*`)).toHaveLength(2)
  const rescued = foreseen.replace(',"foreseen":true', "")
  expect([await bank.succeed("rescue"), await bank.succeed("rescue", "--from", "before.backup")]).toEqual([
    rescued,
    rescued,
  ])
  bank.project.write("foreseen.jsonl", foreseen)
  bank.project.write("rescued.jsonl", rescued)
  expect((await bank.project.run("import", "rescued.jsonl")).stderr).toContain("First upgrade")

  const files = () => globSync(bank.project.path("**/*.erased-1")).filter((one) => !one.includes("saved"))
  const collect = () => files().forEach((one) => cpSync(one, bank.project.path(`saved/${basename(one)}`)))
  appendFileSync(files().find((one) => basename(one).split(".").length === 3) ?? "", "\ntorn li")
  collect()

  // This call follows the gate, and the log loses it before the upgrade ends.
  const home = process.cwd()
  process.chdir(bank.project.path("."))
  onTestFinished(() => process.chdir(home))
  const { mode, actors } = upgrade.deployment.classes
  // Under traffic, the logs' ends in a survey are older than the replicas' reports.
  const partitions = async () => {
    const now = await bank.survey()
    const logs = Array.from(now.logs, (log) => ({ ...log, lastSeq: 1 }))
    return votingPartitionsOf({ connection, mode, survey: { ...now, logs } })
  }
  mkdirSync("killed")
  const killed = await Promise.all((await partitions()).map((one) => record(one, "killed")))
  const upgrading = rescuingErased([upgrade], undefined, async () => {
    await client.call("Old", "bob", "add", [7])
    await client.call("Old", "bob", "grow", [])
    await client.call("Old", "bob", "skip", [])
    await bank.succeed("backup", "upgrade.backup")
    for (const one of killed) one[Symbol.dispose]()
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
  })
  const failure = await upgrading.catch(String)
  expect(failure).toContain("has erased 1 actor")
  const found = await findErasures(
    await partitions(),
    actors,
    new RescueSources(["killed"], await describeGroup(connection, GroupName("bank"))),
  )
  expect(found.get('Old "bob"')).toMatchObject({ isOverwritten: false })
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
  expect(JSON.parse(await bank.succeed("rescue", ...from))).toMatchObject({
    key: "bob",
    state: { balance: 7 },
  })
  await bank.succeed("import", /\S+\.jsonl/.exec(String(failure))?.[0] ?? "")
  expect([(await client.call("Old", "bob", "add", [1])).result, await add("Old", 1)]).toEqual([8, 122])
  expect((await client.call("Old", "bob", "length", [])).result).toBe(1_200_000)
  await bank.succeed("backup", "rescued.backup")
  expect(await bank.succeed("rescue", ...from)).toBe("")
}, 800_000)
