import { pathToFileURL } from "node:url"
import { stuckCallsOf } from "@lockstep/operator/readers"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest"
import { describeGroup, type GroupDescriptor, openConnection } from "@lockstep/nats"
import { GroupName } from "@lockstep/core"
import { ask, LIFT } from "@lockstep/runtime"
import { operatorConnectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { Deployed } from "./deployed.ts"

const SOURCE = `import { Command, Replicated, stateMachine } from "lockstep"
function define(Class, options) {
  for (const name of Object.getOwnPropertyNames(Class.prototype).filter((one) => one !== "constructor"))
    Command()(Class.prototype, name, Object.getOwnPropertyDescriptor(Class.prototype, name))
  Replicated({ name: Class.name, version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }), ...options })(Class)
  return Class
}
class Report {
  pages = 0
  count(step) {
    for (let at = 0; at < 100; at += step) this.pages++
    return this.pages
  }
}
export const actors = [define(Report)]
`

const POLL = { timeout: 120_000, interval: 200 }

let bank: Deployed
let caller: Awaited<ReturnType<typeof connectCaller>>

async function connectCaller(group = bank) {
  const { actors }: { actors: [ActorClass & (new () => { count(step: number): number })] } = await import(
    pathToFileURL(group.project.path("old/actors.js")).href
  )
  const operator = operatorConnectionOptionsOf(readManifest(group.project.path("lockstep.yaml")))
  const keyFile = group.project.path("keys/caller-shop.key")
  const client = await connect({ ...operator, keyFile, group: "bank", limits: { deadlineMs: POLL.timeout } })
  return { client, report: (key: string) => client.actor(actors[0], key) }
}

beforeAll(async () => {
  bank = new Deployed(SOURCE)
  await bank.render({ partitions: 2 })
  bank.supervisor.start()
  await bank.succeed("apply")
  caller = await connectCaller()
}, 180_000)

afterAll(async () => {
  await caller.client.close()
  await bank[Symbol.asyncDispose]()
})

describe("a signed group under a supervisor", () => {
  it("skips a call that never ends, without an operator and without changing an answer", async () => {
    const keys = ["a", "b", "c", "d"]
    for (const key of keys) expect(await caller.report(key).count(50)).toBe(2)
    await expect(caller.report("a").count(0)).rejects.toMatchObject({ code: "Stuck", tookEffect: "no" })
    for (const key of keys.slice(1)) expect(await caller.report(key).count(50)).toBe(4)
    await expect(caller.report("a").count(50)).rejects.toThrow("in quarantine for this actor")
    expect(bank.supervisor.output["replica-r0"]).toMatch(/"event":"stuck".*Report\.count \(.*actors\.js:\d+/)
  }, 240_000)

  it("shows the quarantine with its stack, and lets the operator lift it", async () => {
    expect(await bank.succeed("status")).toMatch(
      /Report\.count is in quarantine for actor "a" on .* until 2.*\n +at Report\.count \(.*actors\.js:\d+/,
    )
    expect(await bank.succeed("skip", "--lift")).toBe("bank: lifted the quarantine\n")
    expect(await caller.report("a").count(50)).toBe(4)
    expect(await bank.project.run("skip", "--at", "1/0", "--partition", "0", "--accept-risk")).toMatchObject({
      code: 3,
      stderr: expect.stringContaining("so skipping it could stop the group"),
    })
  }, 240_000)

  it("lets a replica lift a quarantine of its own only with the operator's signature", async () => {
    const options = operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")))
    await using connection = await openConnection({ ...options, name: "operator" })
    const descriptor = await describeGroup(connection, GroupName("bank"))
    const lift = (known: GroupDescriptor) =>
      ask(LIFT, { connection, group: "bank", descriptor: known }, undefined, {
        replicas: ["r0"],
        timeoutMs: POLL.timeout,
      })
    expect([...(await lift(descriptor))]).toEqual([["r0", true]])
    const { authority: _, ...unsigned } = descriptor
    expect([...(await lift(unsigned))]).toEqual([["r0", false]])
  }, 240_000)

  it("names the call on which a stopped voter prevents a verdict, and lets the operator skip it", async () => {
    await bank.supervisor.stop("replica-r2")
    const outcome = caller
      .report("b")
      .count(0)
      .catch((error: unknown) => error)
    const findMissing = async () => stuckCallsOf(await bank.survey()).map(({ missing }) => missing)
    await expect.poll(findMissing, POLL).toEqual([["r2"]])
    const call = /Report\.count on actor "b" .* no statement from r2 .*\n +at Report\.count \(/
    const [status, doctor, unconfirmed] = await Promise.all(
      ["status", "doctor", "skip"].map((name) => bank.project.run(name)),
    )
    expect(status).toMatchObject({ code: 1, stdout: expect.stringMatching(call) })
    expect(doctor).toMatchObject({ code: 1, stdout: expect.stringMatching(call) })
    expect(unconfirmed).toMatchObject({ code: 3, stdout: expect.stringMatching(call) })
    expect(unconfirmed?.stdout).toContain("a caller may have received results that will now change")
    expect(await bank.upgrade(SOURCE.replace("at += step", "at += step || 1")).ended).toMatchObject({
      code: 3,
      stderr: expect.stringMatching(/is stuck at .* lockstep skip/s),
    })
    bank.project.write("actors.js", SOURCE)
    expect(await findMissing()).toEqual([["r2"]])
    const [flags = ""] = /--at .* --accept-risk/.exec(unconfirmed?.stderr ?? "") ?? []
    expect(await bank.succeed("skip", ...flags.split(" "))).toContain("the log now skips the call")
    expect(await outcome).toMatchObject({ code: "Stuck", tookEffect: "no" })
    for (const key of ["a", "c", "d"]) expect(await caller.report(key).count(50)).toBe(6)
  }, 240_000)
})

it("skips a call that never ends with a quorum of one, whose proofs name their incarnations", async () => {
  await using group = new Deployed(SOURCE.replace("byzantine", "crash"))
  await group.render({ partitions: 1 })
  group.supervisor.start()
  await group.succeed("apply")
  const { client, report } = await connectCaller(group)
  onTestFinished(() => client.close())
  expect(await report("a").count(50)).toBe(2)
  await expect(report("a").count(0)).rejects.toMatchObject({ code: "Stuck", tookEffect: "no" })
  expect(await report("b").count(50)).toBe(2)
}, 240_000)
