import { expect, it } from "vitest"
import type { DoctorCheckResult } from "../src/doctor/finding.ts"
import { Deployed } from "./deployed.ts"

const SOURCE = `import { Command, Replicated } from "lockstep"
class Bell { ring() {} }
Command()(Bell.prototype, "ring", Object.getOwnPropertyDescriptor(Bell.prototype, "ring"))
Replicated({ name: "Bell", version: 1, messaging: true })(Bell)
export const actors = [Bell]
`
const SHORTAGE = /may take .* at replica r\d before they reach their limits, but its heap of 256/

it("apply and doctor warn of limits that exceed a running heap, until the manifest states the memory", async () => {
  await using bank = new Deployed(SOURCE)
  const env = { NODE_OPTIONS: "--max-old-space-size=256" }
  const memoryCheck = async (): Promise<string> => {
    const checks: Array<DoctorCheckResult> = JSON.parse((await bank.project.run("doctor", "--json")).stdout)
    return JSON.stringify(checks.filter(({ check }) => check === "memory"))
  }
  const manifest = await bank.render({ env })
  bank.supervisor.start()
  expect(await bank.project.run("apply")).toMatchObject({ code: 0, stderr: expect.stringMatching(SHORTAGE) })
  expect(await memoryCheck()).toMatch(SHORTAGE)

  bank.project.write("lockstep.yaml", JSON.stringify({ ...manifest, memory: "512MiB" }))
  expect(await bank.project.run("apply")).toMatchObject({
    code: 0,
    stderr: expect.not.stringMatching(SHORTAGE),
  })
  await expect.poll(memoryCheck, { timeout: 60_000 }).toBe("[]")
}, 240_000)
