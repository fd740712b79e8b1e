import { pathToFileURL } from "node:url"
import { type ActorClass, connect } from "lockstep"
import { afterAll, beforeAll, describe, expect, it } from "vitest"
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

async function connectCaller() {
  const { actors }: { actors: [ActorClass & (new () => { count(step: number): number })] } = await import(
    pathToFileURL(bank.project.path("old/actors.js")).href
  )
  const operator = operatorConnectionOptionsOf(readManifest(bank.project.path("lockstep.yaml")))
  const keyFile = bank.project.path("keys/caller-shop.key")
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
})
