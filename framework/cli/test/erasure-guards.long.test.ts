import { readdirSync } from "node:fs"
import { join } from "node:path"
import { stuckCallsOf } from "@lockstep/operator/readers"
import { connectDynamic } from "lockstep/dynamic"
import { assert, expect, it, onTestFinished, vi } from "vitest"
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

it("records replicas of 0.2.0 for new rate limits, and for a skip if it can", async () => {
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
  const stderr = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  onTestFinished(() => stderr.mockRestore())
  const skipStuckCall = async (key: string) => {
    const outcome = client.call("Counter", key, "add", [0]).catch((error: unknown) => error)
    const stuck = async () => stuckCallsOf(await bank.survey()).flatMap(({ replicas }) => replicas)
    await expect.poll(stuck, { timeout: 120_000, interval: 200 }).toHaveLength(2)
    stderr.mockClear()
    const flags = { servers: undefined, group: undefined, partition: undefined, at: undefined, lift: false }
    await skip({ ...flags, manifest: file, acceptRisk: true, timeoutMs: 60_000 })
    expect(await outcome).toMatchObject({ code: "Stuck" })
    return stderr.mock.calls.join("")
  }
  expect(await skipStuckCall("bob")).not.toContain("Warning")
  expect(readdirSync(folder)).toEqual([])
  vi.stubEnv("TMPDIR", join(folder, "missing"))
  expect(await skipStuckCall("eve")).toMatch(/goes on without a recording: could not copy the checkpoints/)
}, 400_000)
