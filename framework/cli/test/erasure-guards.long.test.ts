import { readdirSync } from "node:fs"
import { join } from "node:path"
import { stuckCallsOf } from "@lockstep/operator/readers"
import { connectDynamic } from "lockstep/dynamic"
import { assert, expect, it, vi } from "vitest"
import { pretendOldLog } from "../../operator/test/old-survey.ts"
import { planRateLimits } from "../src/apply/rate-limits.ts"
import { Deployment } from "../src/deployment/deployment.ts"
import { connectionOptionsOf } from "../src/keys/operator.ts"
import { readManifest } from "../src/manifest/read.ts"
import { skip } from "../src/skip/skip.ts"
import { counter, Deployed } from "./deployed.ts"
import { writeManifest } from "./supervisor.ts"

vi.mock(import("../../operator/src/readers/status/survey.ts"), async (load) =>
  (await import("../../operator/test/old-survey.ts")).asOldSurvey(await load()),
)

it("records replicas of 0.2.0 for new rate limits, and for a skip", async () => {
  await using bank = new Deployed(counter({ add: "while (amount === 0); return (this.value += amount)" }))
  const manifest = await bank.render({ watchdogCpuMsMax: 1000 })
  bank.supervisor.start()
  await bank.succeed("apply")
  const file = bank.project.path("lockstep.yaml")
  const login = connectionOptionsOf(readManifest(file), "caller-shop")
  await using client = await connectDynamic({ ...login, group: "bank", limits: { deadlineMs: 120_000 } })
  await client.call("Counter", "ada", "add", [1])
  await bank.succeed("compact")
  await writeManifest(bank.project, { ...manifest, rateLimits: { shop: "500/s" } })
  await using groups = await Deployment.openAll(await Deployment.readProject(file), 60_000)
  const [deployment] = groups
  assert(deployment)
  const folder = await pretendOldLog(deployment.connection, "LOG_bank_0")

  const [step] = await planRateLimits(deployment, await deployment.survey())
  vi.stubEnv("TMPDIR", join(folder, "missing"))
  await expect(step?.run()).rejects.toThrow(/could not copy the checkpoints.*Nothing was changed/)
  vi.stubEnv("TMPDIR", folder)
  await step?.run()
  expect(await planRateLimits(deployment, await deployment.survey())).toEqual([])
  expect(readdirSync(folder)).toEqual([])

  await bank.supervisor.stop("replica-r2")
  const flags = { servers: undefined, group: undefined, partition: undefined, at: undefined, lift: false }
  const skipCall = (skipRecording = false) =>
    skip({ ...flags, manifest: file, acceptRisk: true, skipRecording, timeoutMs: 60_000 })
  const getStuck = async (key: string) => {
    const outcome = client.call("Counter", key, "add", [0]).catch((error: unknown) => error)
    const stuck = async () => stuckCallsOf(await bank.survey()).flatMap(({ replicas }) => replicas)
    await expect.poll(stuck, { timeout: 120_000, interval: 200 }).toHaveLength(2)
    return { outcome }
  }
  const first = await getStuck("bob")
  vi.stubEnv("TMPDIR", join(folder, "missing"))
  await expect(skipCall()).rejects.toMatchObject({
    kind: "refused",
    next: expect.stringContaining("--skip-recording"),
  })
  await skipCall(true)
  expect(await first.outcome).toMatchObject({ code: "Stuck" })

  const second = await getStuck("eve")
  vi.stubEnv("TMPDIR", folder)
  await skipCall()
  expect(await second.outcome).toMatchObject({ code: "Stuck" })
  expect(readdirSync(folder)).toEqual([])
}, 400_000)
