import { openConnection } from "@lockstep/nats"
import { ask, STATUS } from "@lockstep/runtime"
import { expect, it } from "vitest"
import { operatorConnectionOptionsOf, connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { counter, Deployed } from "./deployed.ts"

const FOUND = "r2 runs a version of Lockstep that is too old"
const REMEDY = "stop the whole group, and start this version on its data"

it("names a replica of 0.2.0, reads nothing of its report, and changes nothing beside it", async () => {
  await using bank = new Deployed()
  await bank.render()
  bank.supervisor.start()
  await bank.succeed("apply")
  await bank.supervisor.stop("replica-r2")
  const manifest = readManifest(bank.project.path("lockstep.yaml"))
  await using old = await openConnection({ ...connectionOptionsOf(manifest, "replica-r2"), name: "test" })
  const [report] = (await bank.survey()).replicas
  old.subscribe("status.bank", (_, id) => {
    const answer = {
      ...report,
      replica: "r2",
      inheritsOptions: undefined,
      survey: Buffer.from(id).toString(),
    }
    old.publish("status.bank.r2", Buffer.from(JSON.stringify(answer)))
  })
  await old.flush()

  const before = await bank.survey()
  expect(before).toMatchObject({
    replicas: [{ replica: "r0" }, { replica: "r1" }],
    silent: ["r2"],
    tooOld: ["r2"],
  })
  await using connection = await openConnection({ ...operatorConnectionOptionsOf(manifest), name: "test" })
  const reports = await ask(STATUS, { connection, group: "bank" }, undefined, { timeoutMs: 1000 })
  expect(reports.has("r2")).toBe(false)

  bank.project.write("actors.js", counter({ fields: "value = 0; other = 0" }))
  const run = async (...command: ReadonlyArray<string>) => {
    const { code, stdout, stderr } = await bank.project.run(...command)
    const text = `${stdout}${stderr}`.replaceAll(/\s+/g, " ")
    expect(text).toMatch(new RegExp(`${FOUND}.*${REMEDY}`))
    expect(text).not.toContain("r2 does not respond")
    return { code, text }
  }
  expect((await run("status")).text).toContain("bank: degraded")
  expect((await run("doctor")).code).not.toBe(0)
  for (const command of [["apply"], ["upgrade"], ["backup", "bank.backup"]])
    expect(await run(...command)).toEqual({ code: 3, text: expect.stringContaining("Nothing was changed") })
  expect((await bank.survey()).rosters).toEqual(before.rosters)
}, 240_000)
